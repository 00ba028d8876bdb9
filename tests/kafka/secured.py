"""Kafka clients that log in to nodes that take only encrypted connections.

`run.py` runs these cases after the others. Alone: secured.py BINARY [CLIENT...]
"""

import contextlib
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from oracle.session import until
from testbed.cluster import ADMIN, NODE_BYTES, Cluster

WAIT_S = 60
# Clients that may not log in try again until their record has waited for this long.
REFUSED_MAX = {"message.timeout.ms": "3000"}
PASSWORD = "correct horse"
ZOE, PASSWORD_OF_ZOE = "Doe, Zoë", "Grüße 🔑!"
# Begins the names of all topics here.
TOPICS = "secured"

Settings = dict[str, str]


class SecuredCluster(Cluster):
    """A cluster with certificates, whose administrator logs in with one."""

    def __init__(
        self,
        binary: Path,
        folder: Path,
        nodes: int = 1,
        *,
        auto_create: bool = True,
        byte_limit: int | None = NODE_BYTES,
    ) -> None:
        super().__init__(binary, folder, nodes, tls=True, auto_create=auto_create, byte_limit=byte_limit)

    def add_users(self) -> None:
        """Turns permissions on. The user `reader` may only read, and the others may write, too."""
        self.plimsoll("acl", "add", "--user", ADMIN, "--allow", "admin")
        self.plimsoll("acl", "add", "--user", "writer", "--transactional-id", "own-*", "--allow", "produce")
        for user, password, operations in (
            (ZOE, PASSWORD_OF_ZOE, "produce,consume"),
            ("reader", PASSWORD, "consume"),
            ("writer", PASSWORD, "produce,consume"),
        ):
            self.plimsoll("user", "create", user, stdin=f"{password}\n")
            self.plimsoll("acl", "add", "--user", user, "--topic", f"{TOPICS}*", "--allow", operations)
            self.plimsoll("acl", "add", "--user", user, "--group", "*", "--allow", "group")

    def login(self, user: str, *, password: str = PASSWORD, mechanism: str = "SCRAM-SHA-256") -> Settings:
        """Returns settings of librdkafka."""
        return {
            "bootstrap.servers": self.servers,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.certs / "ca.pem"),
            "sasl.mechanisms": mechanism,
            "sasl.username": user,
            "sasl.password": password,
        }


class Refused(Exception):
    """The client says that it could not do it, and why."""


class Kcat:
    """The command line on librdkafka."""

    def run(self, settings: Settings, *args: str, given: str = "") -> str:
        # The password is in a file, because everybody on a machine can read command lines.
        with tempfile.NamedTemporaryFile("w", suffix=".conf") as file:
            file.writelines(f"{name}={value}\n" for name, value in settings.items())
            file.flush()
            command = ["kcat", "-F", file.name, *args]
            done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=WAIT_S)
        if done.returncode or "Delivery failed" in done.stderr:
            raise Refused(done.stderr)
        return done.stdout

    def write(self, settings: Settings, topic: str, value: str) -> None:
        self.run(settings, "-P", "-t", topic, "-p", "0", given=f"{value}\n")

    def read(self, settings: Settings, topic: str) -> str:
        return self.run(settings, "-C", "-t", topic, "-p", "0", "-o", "beginning", "-c", "1").rstrip("\n")


class Confluent:
    """confluent-kafka for Python."""

    def write(self, settings: Settings, topic: str, value: str) -> None:
        from confluent_kafka import KafkaException, Producer

        told: list[str] = []

        def delivered(error: Any, _: Any) -> None:  # noqa: ANN401 (the library has no types)
            if error:
                told.append(f"not delivered: {error}")

        # Errors come to the callback, so the library need not log them, too.
        told_here = {"log_level": 0, "error_cb": lambda error: told.append(str(error))}
        producer = Producer({**settings, **told_here})
        is_transaction = "transactional.id" in settings
        try:
            if is_transaction:
                producer.init_transactions(WAIT_S)
                producer.begin_transaction()
            producer.produce(topic, value, partition=0, on_delivery=delivered)
            if is_transaction:
                producer.commit_transaction(WAIT_S)
        except KafkaException as error:
            raise Refused(str(error)) from error
        left = producer.flush(WAIT_S)
        if left or any(line.startswith("not delivered") for line in told):
            raise Refused("; ".join(told))

    def read(self, settings: Settings, topic: str) -> str:
        from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

        consumer = Consumer({**settings, "group.id": "unused", "enable.auto.commit": False})
        try:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            ends = time.monotonic() + WAIT_S
            while time.monotonic() < ends:
                message = consumer.poll(0.5)
                if message is not None and message.error() is None:
                    return str(message.value().decode())
            raise Refused(f"no record within {WAIT_S} s")
        finally:
            consumer.close()


CLIENTS: dict[str, Kcat | Confluent] = {"kcat": Kcat(), "confluent-kafka": Confluent()}


@dataclass(frozen=True)
class Given:
    """What a case works with."""

    client: Kcat | Confluent
    cluster: SecuredCluster
    topic: str


def write_and_read(given: Given, login: Settings) -> None:
    given.client.write(login, given.topic, "a secret")
    found = given.client.read(login, given.topic)
    if found != "a secret":
        raise AssertionError(f"found {found!r:.200}")


def expect_refusal(given: Given, login: Settings, words: str) -> None:
    try:
        given.client.write(login | REFUSED_MAX, given.topic, "a secret")
    except Refused as why:
        if words not in str(why).lower():
            raise AssertionError(f"refused for another reason: {why!s:.500}") from why
        return
    raise AssertionError("the record was taken")


def login_by_scram(given: Given) -> None:
    """A user logs in with SCRAM-SHA-256."""
    write_and_read(given, given.cluster.login("writer"))


def any_name_and_password(given: Given) -> None:
    """Names and passwords need not be ASCII, whatever the mechanism is."""
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"):
        write_and_read(given, given.cluster.login(ZOE, password=PASSWORD_OF_ZOE, mechanism=mechanism))


def login_by_plain(given: Given) -> None:
    """A user logs in with PLAIN."""
    write_and_read(given, given.cluster.login("writer", mechanism="PLAIN"))


def wrong_password(given: Given) -> None:
    """Nobody gets in with a wrong password, whatever the mechanism is."""
    for mechanism in ("SCRAM-SHA-256", "PLAIN"):
        login = given.cluster.login("writer", password="wrong horse", mechanism=mechanism)
        expect_refusal(given, login, "authentication")


def no_permission(given: Given) -> None:
    """A user who may only read can't write. The log of the node tells where the client is."""
    expect_refusal(given, given.cluster.login("reader"), "topic authorization failed")
    log = given.cluster.folder / "spu-1.log"
    # A thread of its own writes the log, so the line may come after the answer.
    until("the refusal in the log", lambda: "refused: user 'reader' may not" in log.read_text())
    refusals = [line for line in log.read_text().splitlines() if "refused: " in line]
    if any("127.0.0.1:" not in line for line in refusals):
        raise AssertionError(f"the log has {refusals}")


def transactional_ids(given: Given) -> None:
    """A user commits transactions only under the ids that a permission names."""
    login = given.cluster.login("writer")
    write_and_read(given, login | {"transactional.id": f"own-{given.topic}"})
    expect_refusal(given, login | {"transactional.id": "other"}, "transactional id authorization failed")


def audit_mode(given: Given) -> None:
    """The audit mode serves a user without the permission, and lists the request."""

    def denials() -> str:
        with contextlib.suppress(Refused):
            write_and_read(given, given.cluster.login("reader"))
            return given.cluster.plimsoll("acl", "denials")
        return ""

    given.cluster.plimsoll("acl", "audit")
    try:
        ends = time.monotonic() + WAIT_S
        while f"--user reader --topic {given.topic} --allow produce" not in (listed := denials()):
            if time.monotonic() > ends:
                raise AssertionError(f"the denials are {listed!r}")
    finally:
        given.cluster.plimsoll("acl", "enforce", "--force")


CASES = (
    login_by_scram,
    login_by_plain,
    any_name_and_password,
    wrong_password,
    no_permission,
    transactional_ids,
    audit_mode,
)


def run_case(case: Callable[[Given], None], given: Given) -> tuple[str, str]:
    """Returns the outcome, and what there is to say about it."""
    try:
        case(given)
    except Exception as error:
        return "failed", f"{type(error).__name__}: {error}"
    return "passed", ""


def run_secured(binary: Path, folder: Path, clients: Sequence[str], only: Sequence[str] = ()) -> Counter[str]:
    """Runs the cases with those clients that are here. `only` names cases; without any, all run."""
    outcomes: Counter[str] = Counter()
    names = [name for name in clients if name in CLIENTS]
    cases = [case for case in CASES if not only or case.__name__ in only]
    if not names or not cases:
        return outcomes
    with SecuredCluster(binary, folder) as cluster:
        cluster.add_users()
        topics = {f"{TOPICS}.{name}.{case.__name__}": (name, case) for name in names for case in cases}
        cluster.plimsoll("topic", "create", *topics, "--replicas", "1")
        cluster.until_nodes_know()
        for topic, (name, case) in topics.items():
            began = time.monotonic()
            outcome, why = run_case(case, Given(CLIENTS[name], cluster, topic))
            outcomes[outcome] += 1
            took = time.monotonic() - began
            print(f"{outcome:8}{took:6.1f} s  {name} {case.__name__}  {why}".rstrip(), flush=True)
    return outcomes


def main() -> int:
    folder = Path(tempfile.mkdtemp(prefix="plimsoll-kafka-"))
    outcomes = run_secured(Path(sys.argv[1]), folder / "secured", sys.argv[2:] or list(CLIENTS))
    if outcomes["failed"]:
        print(f"the logs of the nodes are in {folder}")
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
