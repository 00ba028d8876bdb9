"""Keycloak from Maven Central, on loopback. The client `app` and the person `ann` are in the group `apps`."""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import time
import zipfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from .ports import free_ports

VERSION = "26.7.3"
START_MAX_S = 300
LIFETIME_S = 10
# Of the client, and of the person.
SECRET = "open-sesame"
TOKENS = "/protocol/openid-connect/token"
ISSUER_FLAGS = "--audience plimsoll --user-claim preferred_username --groups-claim groups"


def realm() -> dict[str, object]:
    def mapper(kind: str, config: dict[str, str]) -> object:
        names = {"name": kind, "protocol": "openid-connect", "protocolMapper": f"oidc-{kind}-mapper"}
        return names | {"config": config | {"access.token.claim": "true"}}

    app = {
        "clientId": "app",
        "secret": SECRET,
        "serviceAccountsEnabled": True,
        "redirectUris": ["*"],
        "attributes": {"pkce.code.challenge.method": "S256"},
        "protocolMappers": [
            mapper("audience", {"included.custom.audience": "plimsoll"}),
            mapper("group-membership", {"claim.name": "groups", "full.path": "false"}),
        ],
    }
    member = {"enabled": True, "groups": ["/apps"]}
    ann = {"username": "ann", "firstName": "Ann", "lastName": "Doe", "email": "ann@example.com"}
    users = [
        member | ann | {"credentials": [{"type": "password", "value": SECRET}]},
        member | {"username": "service-account-app", "serviceAccountClientId": "app"},
    ]
    parts = {"groups": [{"name": "apps"}], "clients": [app], "users": users}
    return {"realm": "company", "enabled": True, "accessTokenLifespan": LIFETIME_S, **parts}


def token(issuer: str) -> str:
    """A token of the client. Empty while Keycloak starts."""
    url, form = (
        urlsplit(issuer + TOKENS),
        f"grant_type=client_credentials&client_id=app&client_secret={SECRET}",
    )
    with contextlib.closing(http.client.HTTPConnection(url.netloc, timeout=60)) as connection:
        try:
            connection.request("POST", url.path, form, {"Content-Type": "application/x-www-form-urlencoded"})
        except ConnectionRefusedError:
            return ""
        answer = connection.getresponse()
        return str(json.load(answer)["access_token"]) if answer.status == 200 else ""


@contextlib.contextmanager
def running(folder: Path) -> Iterator[str]:
    """Yields the URL of the issuer."""
    artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:zip"
    subprocess.run(
        ["mvn", "-q", "-B", "dependency:copy", "-DoutputDirectory=.", artifact], cwd=folder, check=True
    )
    with zipfile.ZipFile(folder / f"keycloak-quarkus-dist-{VERSION}.zip") as packed:
        packed.extractall(folder)
    home, [port] = folder / f"keycloak-{VERSION}", free_ports(1)
    (home / "data/import").mkdir(parents=True)
    (home / "data/import/company-realm.json").write_text(json.dumps(realm()))
    command = [
        "sh",
        "bin/kc.sh",
        "start-dev",
        "--http-host=127.0.0.1",
        f"--http-port={port}",
        "--import-realm",
    ]
    quick = os.environ | {"JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}
    issuer, ends = f"http://127.0.0.1:{port}/realms/company", time.monotonic() + START_MAX_S
    with (
        (folder / "keycloak.out").open("w") as log,
        subprocess.Popen(command, cwd=home, env=quick, stdout=log, stderr=log, process_group=0) as process,
    ):
        try:
            while not token(issuer):
                assert process.poll() is None and time.monotonic() < ends, (
                    f"Keycloak does not start; see {log.name}"
                )
                time.sleep(0.5)
            yield issuer
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
