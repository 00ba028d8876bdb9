"""Cases with Keycloak, and with the code of Apache Kafka."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from applications.downloads import SMALL_JAVA, compiled
from oracle.apache import class_path
from testbed import keycloak

from .company import Company
from .own_tokens import one_transaction


def java(it: Company, *args: str) -> str:
    classes = compiled(it.builds, Path(__file__).parent, class_path(it.builds))
    done = subprocess.run(
        [*SMALL_JAVA, "-cp", classes, "Logins", *args], capture_output=True, text=True, timeout=180
    )
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout


def subjects_and_mapping_rules_give_the_names_of_apache_kafka(it: Company) -> None:
    subjects = [
        "CN=alice,CN=Users,DC=example,DC=com",
        "CN=App,OU=prod",
        r"CN=Doe\, Jane,O=A\+B=C,C=DE",
        "1.2.840.113549.1.9.1=a@example.com,CN=a,L=Rome",
        "CN=a+UID=7,O=Example",
        "O=SPIRE",
    ]
    for number, subject in enumerate(subjects):
        it.authority.issue(f"s{number}", subject)
    files = [str(it.cluster.certs / f"s{number}.pem") for number in range(len(subjects))]
    for rules in (
        "DEFAULT",
        r"RULE:^CN=(.*?),OU=(.*)$/$1@$2/L, RULE:^.*[Cc][Nn]=([a-z]+).*$/x\/$1/U,DEFAULT",
    ):
        it.run("auth certificates --name subject --mapping-rules", f"RULE:CN=(admin)/$1/,{rules}")
        ours, theirs = (
            [it.user_of(Path(file).stem) for file in files],
            java(it, "names", rules, *files).splitlines(),
        )
        assert ours == theirs, (ours, theirs)


def clients_outlive_three_tokens_of_keycloak(it: Company) -> None:
    url = it.ends.enter_context(keycloak.running(it.folder))
    it.run(f"auth set-issuer {url} {keycloak.ISSUER_FLAGS}")
    it.create("java")
    it.says(it.by_token(keycloak.token(url)), "topic create by-the-sdk")
    it.await_events("sso:service-account-app", "topic_created")
    endpoint, seconds = url + keycloak.TOKENS, 3 * keycloak.LIFETIME_S + 3
    own = {
        "method": "oidc",
        "client.id": "app",
        "client.secret": keycloak.SECRET,
        "token.endpoint.url": endpoint,
    }
    with ThreadPoolExecutor() as pool:
        renewals = pool.submit(
            java, it, "write", it.cluster.servers, it.ca, endpoint, keycloak.SECRET, str(seconds * 100)
        )
        one_transaction(
            it, "librdkafka", {f"sasl.oauthbearer.{key}": value for key, value in own.items()}, seconds
        )
        assert float(renewals.result()) >= 3, renewals.result()
    assert it.run("consume java --from earliest --until-end").split() == [
        "first",
        *map(str, range(seconds * 100)),
    ]


CASES = [subjects_and_mapping_rules_give_the_names_of_apache_kafka, clients_outlive_three_tokens_of_keycloak]
