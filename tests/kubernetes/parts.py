"""The defaults and each optional part: the API takes the objects, and the program takes the commands.

No cluster runs here. Except for the console, the commands run in a network namespace that has no route.
"""

import json
import re
import tempfile
from pathlib import Path

from authority import Authority
from container import ENTRYPOINT, Container, kill
from machine import REPOSITORY, Json, attempt, run, wait_for
from network import Place
from release import CHART, INSECURE, NAME, Release, World

ISSUER: Json = {"tls": {"issuer": {"name": "test", "kind": "ClusterIssuer"}}}
PERMISSIONS = [{"topic": "*", "allow": ["produce", "consume"]}, {"group": "*", "allow": ["group"]}]
USERS: list[Json] = [
    {"name": "app", "secret": "password", "permissions": PERMISSIONS},
    {"name": "-$(HOME) admin", "secret": "password", "admin": True},
]
PASSWORD = "correct horse"
BALANCED: Json = {"external": {"type": "LoadBalancer", "host": "kafka-{n}.outside.test"}}
# Only `config check` reads this.
STORE: Json = {"url": "s3://records/main", "region": "here", "endpoint": "https://127.0.0.1:9000"}
KEYS = "aws_access_key_id = made-up\naws_secret_access_key = made-up\n"

PARTS: dict[str, Json] = {
    "defaults": {},
    "settings": {
        "oneServerPerHost": False,
        "controllers": {"count": 5, "replaced": {"2": 6, "6": 7}, "settings": {"election_tick": 14}},
        "nodes": {
            "settings": {
                "byte_limit": "1Gi",
                "rack": "own",
                "default_partitions": 3,
                "auto_create_topics": True,
            }
        },
    },
    "node-port": {"external": {"type": "NodePort", "host": "kafka.outside.test", "nodePortBase": 32000}}
    | ISSUER,
    "address": {"external": {"type": "NodePort", "host": "192.0.2.7", "nodePortBase": 32100}} | ISSUER,
    "pods": {
        "enabled": True,
        "userId": 1_000_650_000,
        "priorityClassName": "system-cluster-critical",
        "podAnnotations": {"team": "data"},
        "console": {"enabled": True, "schemaRegistry": "http://127.0.0.1:1"},
    },
    "load-balancer": BALANCED | ISSUER,
    "tls-secret": {"tls": {"secret": "own", "plaintextInside": True}},
    "users": {"users": USERS} | ISSUER,
    "monitoring": {"monitoring": {"enabled": True, "labels": {"release": "prometheus"}}} | ISSUER,
    "console": {"console": {"enabled": True, "hosts": ["console.outside.test"]}},
    "console-tls": {"console": {"enabled": True, "readOnly": False}, "users": USERS} | ISSUER,
    "object-store": {"objectStore": STORE | {"secret": "object-store"}},
    "object-store-role": {"objectStore": STORE | {"role": True}},
}

MISTAKES: list[tuple[Json, str]] = [
    ({"nodes": {"cuont": 4}}, "cuont"),
    ({"nodes": {"count": 0}}, "/nodes/count"),
    ({"controllers": {"count": 2}}, "/controllers/count"),
    ({"controllers": {"replaced": {"1": 2}}} | INSECURE, "never used"),
    ({"controllers": {"replaced": {"7": 8}}} | INSECURE, "never used"),
    ({"restoreAs": "a" * 32}, "needs stopped"),
    ({"userId": 0}, "/userId"),
    ({}, "insecure.inside"),
    (ISSUER, "insecure.inside"),
    ({"insecure": None}, "insecure.inside"),
    ({"external": {"type": "NodePort"}} | INSECURE, "insecure.outside"),
    ({"users": USERS}, "users need tls"),
    ({"users": USERS[:1]} | ISSUER, "admin: true"),
    ({"external": {"type": "LoadBalancer", "host": "one.test"}}, "needs {n}"),
    ({"external": {"type": "NodePort"}} | ISSUER, "not in the certificate"),
    ({"tls": {"plaintextInside": True}}, "needs TLS"),
    ({"tls": {"secret": "own"}, "console": {"enabled": True}}, "console.tlsSecret"),
    ({"objectStore": {"secret": "keys"}}, "objectStore.url"),
]


def wrong_values_are_refused(_: World) -> None:
    for values, named in MISTAKES:
        ended = attempt("helm", "template", CHART, "-f", "-", given=json.dumps(values))
        assert ended.returncode != 0 and named in ended.stderr, f"{values}: {ended.stderr}"
    run("helm", "lint", "--strict", CHART, "--set", "insecure.inside=true")
    render = ("helm", "template", CHART, "--set", "insecure.inside=true", "--set")
    assert "runAsUser" not in run(*render, "userId=any")
    assert "resize: 35%" in run(*render, "nodes.storage.annotations.resize=35%")
    assert "PLIMSOLL_MONITORING" in run(*render, "monitoring.enabled=true")
    assert "PLIMSOLL_MONITORING" not in run(*render, "monitoring.enabled=false")


def check(world: World, part: str) -> None:
    values, release = PARTS[part], Release(world, part)
    values = values if "users" in values else values | INSECURE
    objects = release.validated(values)
    authority = Authority(world.folder / f"authority-{part}")
    authority.issue_rendered(release, objects)
    # The names that docs/tasks/kubernetes.md asks for.
    names = [f"*.{release.domain('controller')}", f"*.{release.domain('spu')}", release.domain("kafka")]
    authority.issue(
        release, {"secretName": "own", "dnsNames": names, "usages": ["server auth", "client auth"]}
    )
    release.add_secret("password", {"password": PASSWORD})
    release.add_secret("object-store", {"credentials": KEYS})

    release.install(values, "--no-hooks")
    place = Place("nowhere", "127.0.0.1")
    try:
        run(*place.enter, "ip", "link", "set", "lo", "up")
        for one in objects:
            if pod := one.get("spec", {}).get("template"):
                _check_pod(pod, values)
            if one["kind"] == "StatefulSet":
                _check_server(release, one, place, authority)
            elif one["kind"] == "Job":
                _check_job(release, one, place)
            elif one["kind"] == "Deployment":
                _check_console(release, one)
            elif one["kind"] == "PrometheusRule":
                _check_rules(one)
            elif one["kind"] == "ServiceMonitor":
                assert authority.covers(f"{NAME}-tls", one["spec"]["endpoints"][0]["tlsConfig"]["serverName"])
    finally:
        place.remove()
        release.uninstall()


def _check_pod(pod: Json, values: Json) -> None:
    assert pod["spec"]["securityContext"]["runAsUser"] == values.get("userId", 65532)
    assert pod["spec"].get("priorityClassName") == values.get("priorityClassName")
    assert pod["metadata"].get("annotations", {}).items() >= values.get("podAnnotations", {}).items()
    container = pod["spec"]["containers"][0]
    if "lifecycle" in container:
        assert container["livenessProbe"]["terminationGracePeriodSeconds"] <= 60, "a hung server must end"
    if "rack" in values.get("nodes", {}).get("settings", {}):
        assert "PLIMSOLL_RACK" not in [it["name"] for it in container["env"]], "it would override the setting"


def _container(release: Release, pod: Json, spec: Json, place: Place) -> Container:
    runtime = release.world.runtime
    return Container(runtime, pod, spec, place, lambda _: Path(tempfile.mkdtemp(dir=runtime.folder)))


def _template(release: Release, owner: Json) -> Json:
    pod: Json = owner["spec"]["template"]
    return pod | {"metadata": owner["metadata"] | {"namespace": release.namespace}}


def _finds_no_cluster(container: Container, command: list[str]) -> None:
    """Wrong flags or files would end the command with 2 or 7, before it looks for a controller."""
    container.env["PLIMSOLL_TIMEOUT"] = "50ms"
    is_wait = command[1:3] == ["cluster", "wait"]
    ended = attempt(*container.inside(command + ["--for=1ms"] * is_wait))
    assert ended.returncode == (124 if is_wait else 3), f"{command}: {ended.returncode} {ended.stderr}"


def _check_server(release: Release, owner: Json, place: Place, authority: Authority) -> None:
    # The namespace admits only pods of the level `restricted`.
    path = f"/api/v1/namespaces/{release.namespace}/pods/{owner['metadata']['name']}-2"
    pod = wait_for(f"{path} exists", lambda: release.world.plane.get(path))
    spec = pod["spec"]["containers"][0]
    container = _container(release, pod, spec, place)
    _, kind, _, *flags = container.prepare()
    run(*container.inside([ENTRYPOINT, "config", "check", kind, *flags]))
    settings = run(*container.inside([ENTRYPOINT, "config", "view", kind, *flags, "-o", "json"]))
    origins = {row["origin"] for row in json.loads(settings)["values"]}
    # The program ignores a variable that it does not know.
    unused = {name for name in container.env if name.startswith("PLIMSOLL_")} - origins
    assert unused <= {"PLIMSOLL_CA", "PLIMSOLL_CERT", "PLIMSOLL_KEY"}, unused
    for volume in pod["spec"]["volumes"]:
        if volume["name"] == "tls":
            advertised = [
                container.env.get(f"PLIMSOLL_{key}", "") for key in ("ADVERTISE", "KAFKA_ADVERTISE")
            ]
            advertised += re.findall(r"advertise=(\S+)", container.env.get("PLIMSOLL_KAFKA_LISTENER", ""))
            for address in filter(None, advertised):
                assert authority.covers(volume["secret"]["secretName"], address.split(":")[0]), address
    _finds_no_cluster(container, spec["lifecycle"]["preStop"]["exec"]["command"])
    container.remove()


def _check_job(release: Release, job: Json, place: Place) -> None:
    pod = _template(release, job)
    for spec in pod["spec"].get("initContainers", []) + pod["spec"]["containers"]:
        container = _container(release, pod, spec, place)
        _finds_no_cluster(container, container.prepare())
        container.remove()


def _check_console(release: Release, deployment: Json) -> None:
    pod, place = _template(release, deployment), release.world.network.place()
    container = _container(release, pod, pod["spec"]["containers"][0], place)
    console = container.spawn(container.prepare())
    try:
        wait_for("the console answers", lambda: console.poll() is not None or container.get("livenessProbe"))
        assert console.poll() is None and container.get("readinessProbe"), container.log.read_text()
    finally:
        kill(console)
        container.remove()
        place.remove()


def _check_rules(rule: Json) -> None:
    alerts = [one["alert"] for group in rule["spec"]["groups"] for one in group["rules"] if "alert" in one]
    source = (REPOSITORY / "deploy/prometheus/rules.yaml").read_text()
    assert alerts and alerts == re.findall(r"- alert: (\w+)", source)
