"""Cases that need Apache Kafka, or Java."""

import dataclasses
import time
from collections import Counter
from contextlib import AbstractContextManager

from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from applications.downloads import java
from applications.program import Program, running, write_properties
from cases import WAIT_S, expect, until
from side import Side, shown
from testbed.cluster import ADMIN

from .move import Move, fails
from .sources import PASSWORD, Kafka, stopped
from .ways_back import roll_back

DAY_MS, MIB = 86_400_000, 1 << 20


def a_huge_batch_stops_only_its_partition(it: Move) -> None:
    it.source.create(it.topic, 8, {"max.message.bytes": str(90 * MIB)})
    producer = it.source.producer({"message.max.bytes": 90 * MIB})
    it.source.write(it.topic, "a", producer, value=bytes(80 * MIB))
    with it.running():
        it.await_stop("64 MiB")
        for partition in range(1, 8):
            it.source.write(it.topic, "a", producer, partition=partition)
        until("the others", lambda: it.here.offsets(it.topic) == [0] * 7)


def a_hole_has_billions_of_offsets(it: Move) -> None:
    it.begin(2)
    with stopped(it.source) as data:
        (data / f"{it.topic}-0" / f"{5 << 30:020}.log").touch()
    it.source.write(it.topic, "a")
    it.copy_once()
    expect(it.here.offsets(it.topic), [0, 1, 5 << 30])
    it.expect_equal()


def streams_moves_in_the_middle_and_back_and_counts_exactly(shared: Move) -> None:
    it = dataclasses.replace(shared, topic="numbers|counts|tally")

    def application(side: Side, name: str) -> AbstractContextManager[Program]:
        folder = it.cluster.folder / name
        return running(
            [
                *java(it.builds),
                "Counts",
                side.addresses[0],
                "tally",
                str(folder / "state"),
                "exactly_once_v2",
            ],
            folder,
        )

    def put(side: Side) -> list[list[int]]:
        """Writes some numbers, and returns the output so far."""
        producer = side.producer()
        for _ in range(30):
            side.write(
                "numbers", [len(numbers)], producer, value=str(len(numbers)), partition=len(numbers) % 3
            )
            numbers.append(len(numbers))
        return counts(side)

    def counts(side: Side) -> list[list[int]]:
        return [list(map(int, record[4].split())) for record in side.contents("counts")]

    def is_promoted() -> bool:
        try:
            return bool(it.ask("promote"))
        except RuntimeError:
            return False

    numbers: list[int] = []
    for topic in ("numbers", "counts"):
        it.source.create(topic, 3)
    # The commits get higher leader epochs than the copy has.
    with stopped(it.source):
        pass
    with it.running():
        with application(it.source, "there") as program:
            program.until("some counts", lambda: len(put(it.source)) > 300)
        assert len(put(it.source)) < len(numbers)
        until("the end of the killed member and its transaction", is_promoted)
    put(it.here)
    with application(it.here, "here") as program:
        program.until("all counts", lambda: len(counts(it.here)) >= len(numbers))
    roll_back(it, "tally-odd")
    put(it.source)
    with application(it.source, "back") as program:
        program.until("all counts", lambda: len(counts(it.source)) >= len(numbers))
    found = counts(it.source)
    seen, given = Counter(number for number, _ in found), Counter(numbers)
    expect({"lost": given - seen, "repeated": seen - given}, {"lost": Counter(), "repeated": Counter()})
    expect(sorted((n % 10, count) for n, count in found), sorted((n % 10, n // 10 + 1) for n in numbers))


def an_open_transaction_that_freezes_the_copy_raises_the_alert(shared: Move) -> None:
    with shared.elsewhere() as it, it.running():
        it.begin(1, {"retention.ms": "80000"})
        it.await_copy()
        job = it.source.producer({"transactional.id": it.topic, "transaction.timeout.ms": 900_000})
        job.init_transactions(WAIT_S)
        job.begin_transaction()
        it.source.write(it.topic, "a", job)
        until("the alert", it.has_alert)
        expect(it.status()["state"], "stands still")
        job.commit_transaction(WAIT_S)
        until("its end", lambda: not it.has_alert())


def records_beyond_the_retention_stay_while_kafka_has_them(it: Move) -> None:
    """Kafka deletes whole segments."""
    it.source.create(it.topic, 1, {"retention.ms": str(7 * DAY_MS)})
    for days in (12, 6):
        it.source.write(it.topic, range(5), timestamp=time.time_ns() // 10**6 - days * DAY_MS)
    it.copy_once()
    it.refuses(
        "promote",
        f"limits:{it.topic}/0: after the promotion, the limits of the topic delete the offsets 0 to 4",
    )
    it.expect_equal()


def logins_work_and_acls_come(shared: Move) -> None:
    """The user of the mirror has the permissions that the manual lists, so it can't write."""
    kafka = shared.source
    assert isinstance(kafka, Kafka)
    user = UserScramCredentialUpsertion(
        "mirror", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), PASSWORD.encode()
    )
    rules = [
        ("TOPIC", "*", "READ"),
        ("TOPIC", "*", "DESCRIBE_CONFIGS"),
        ("GROUP", "*", "DESCRIBE"),
        ("BROKER", "kafka-cluster", "DESCRIBE"),
    ]
    acls = [
        AclBinding(kind, name, "LITERAL", "User:mirror", "*", what, "ALLOW") for kind, name, what in rules
    ]
    eve = ("TOPIC", "secret", "PREFIXED", "User:eve", "127.0.0.9", "READ", "DENY")
    acls.append(AclBinding(*eve))
    for done in (kafka.admin.alter_user_scram_credentials([user]) | kafka.admin.create_acls(acls)).values():
        done.result()
    shared.begin(3)
    shared.source.commit(shared.topic, 2)
    fails("create its first user", lambda: shared.cluster.plimsoll(*shared.words("run")))
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": kafka.certs / "ca.pem"}
    own = {
        "ssl.certificate.location": kafka.certs / "admin.pem",
        "ssl.key.location": kafka.certs / "admin-key.pem",
    }

    def login(mechanism: str, password: str = PASSWORD) -> dict[str, object]:
        jaas = f'a.LoginModule required \\\n  username="mirror" \\\n  password="{password}";'
        return {
            "bootstrap.servers": kafka.with_login,
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": mechanism,
            "sasl.jaas.config": jaas,
        }

    with shared.elsewhere(tls=True) as it:

        def ask(command: str, settings: dict[str, object]) -> dict[str, object]:
            file = write_properties(it.cluster.folder / "client.properties", trust | settings)
            return dict(shown(it.cluster, "mirror", command, "--command-config", file, "--topics", it.topic))

        it.cluster.plimsoll("acl", "add", "--user", ADMIN, "--allow", "admin")
        fails("line 5, sasl.mechanism", lambda: ask("plan", login("GSSAPI")))
        fails("login", lambda: ask("plan", login("SCRAM-SHA-512", "wrong")))
        plan = ask("plan", {"bootstrap.servers": kafka.with_certificate, "security.protocol": "SSL", **own})
        expect((plan["groups"], "eve" in str(plan["acls"])), ([it.topic], True))
        with it.running():
            until("the copy", lambda: it.status().get("complete_age_ms") is not None)
        expect(ask("plan", login("PLAIN"))["acls"], plan["acls"])
        expect(ask("verify", login("PLAIN"))["records"], 3)
        expect(ask("promote", login("SCRAM-SHA-512"))["topics"], [it.topic])
        assert "127.0.0.9" in it.cluster.plimsoll("acl", "list")

        it.cluster.plimsoll("acl", "remove", "--user", "mirror", "--topic", "*", "--allow", "consume")
        listed = it.cluster.plimsoll("acl", "list")
        later = dataclasses.replace(it, topic=f"{it.topic}-later")
        later.begin(1)
        with later.running():
            until("the later copy", lambda: later.status().get("complete_age_ms") is not None)
        expect(it.cluster.plimsoll("acl", "list"), listed)
        assert "it was removed here" in it.cluster.plimsoll(*later.words("verify"))

        [revoked] = kafka.admin.delete_acls([AclBindingFilter(*eve)]).values()
        revoked.result()
        later.refuses("promote", "the source has removed it, but it still acts here", "--dry-run")
        closed = AclBinding("TOPIC", later.topic, "LITERAL", "User:mirror", "*", "READ", "DENY")
        kafka.admin.create_acls([closed])[closed].result()
        file = write_properties(it.cluster.folder / "client.properties", trust | login("PLAIN"))
        limited = dataclasses.replace(later, way=("--command-config", file))
        assert f"stopped:{later.topic}" in limited.shortfalls("plan")[1]


# The last one leaves ACLs in the source.
CASES = [
    a_huge_batch_stops_only_its_partition,
    a_hole_has_billions_of_offsets,
    streams_moves_in_the_middle_and_back_and_counts_exactly,
    an_open_transaction_that_freezes_the_copy_raises_the_alert,
    records_beyond_the_retention_stay_while_kafka_has_them,
    logins_work_and_acls_come,
]
