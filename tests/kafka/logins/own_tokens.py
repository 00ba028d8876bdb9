"""Quick cases. They run in this order on one cluster."""

import contextlib
import json
import shutil
import subprocess
import time
from typing import Any

from confluent_kafka import Producer
from cryptography.hazmat.primitives.serialization import Encoding

from client import Unsupported
from oracle.access import TOPIC, acl, log_in
from oracle.session import WAIT_MAX_S, until
from testbed.cluster import ADMIN
from testbed.disks import fill, give_back

from .company import Company, code_of_topic, offer

TOPIC_DENIED, LOGIN_FAILED, EXIT_DENIED = 29, 58, 8


def a_bad_token_is_refused_with_its_reason(it: Company) -> None:
    for token, why in [
        (it.issuer.token(aud="x"), "another audience"),
        (it.issuer.token(seconds=-31), "has expired"),
    ]:
        connection = it.connect()
        first = offer(connection, token)
        assert (first["error_code"], json.loads(first["auth_bytes"])["status"]) == (0, "invalid_token"), first
        last = connection.ask("SaslAuthenticate", 1, {"auth_bytes": b"\x01"})
        assert last["error_code"] == LOGIN_FAILED and why in last["error_message"], last
        assert why in it.says(it.by_token(token), "topic list", EXIT_DENIED)
    assert "'sso:admin' lacks" in it.says(it.by_token(it.issuer.token(ADMIN)), "acl list", EXIT_DENIED)


def a_login_ends_with_its_token_and_a_new_token_renews_it(it: Company) -> None:
    connection, large = it.connect(), it.issuer.token(fill="x" * 9500)
    assert 500_000 < offer(connection, large)["session_lifetime_ms"] <= 600_001 and len(large) > 12 << 10
    assert code_of_topic(connection) == 0
    it.says(it.by_token(large), "produce t")
    offer(connection, it.issuer.token(groups=[]))
    assert code_of_topic(connection) == TOPIC_DENIED
    assert offer(connection, it.issuer.token("bob"))["error_code"] == LOGIN_FAILED

    connection, last_seconds = it.connect(), it.issuer.token(seconds=-26)
    assert 0 < offer(connection, last_seconds)["session_lifetime_ms"] <= 4001
    assert "has expired" in it.says(it.by_token(last_seconds), "consume t --from earliest", EXIT_DENIED)
    until("the end of the login", lambda: code_of_topic(connection) is None)


def one_transaction(it: Company, topic: str, settings: dict[str, Any], seconds: float) -> None:
    """librdkafka writes for this long, and loses no connection."""
    it.create(topic)
    errors: list[object] = []
    producer = Producer(it.librdkafka() | settings | {"transactional.id": topic, "error_cb": errors.append})
    producer.init_transactions(WAIT_MAX_S)
    producer.begin_transaction()
    numbers = [str(number) for number in range(int(seconds * 100))]
    for number in numbers:
        producer.produce(topic, number)
        producer.poll(0)
        time.sleep(0.01)
    producer.commit_transaction(WAIT_MAX_S)
    assert not errors, errors
    assert it.run(f"consume {topic} --from earliest --until-end").split() == ["first", *numbers]


def clients_outlive_their_tokens(it: Company) -> None:
    it.create("lines")
    lines, login = [str(number) for number in range(1500)], it.by_token(it.issuer.token(seconds=3))
    (it.folder / "lines").write_text("\n".join(lines))

    def start(line: str) -> subprocess.Popen[str]:
        command = [str(it.cluster.binary), *line.split()]
        process = subprocess.Popen(command, env=login, cwd=it.folder, stdout=subprocess.PIPE, text=True)
        it.ends.callback(process.kill)
        return process

    def renew(_: str) -> tuple[str, float]:
        it.by_token(it.issuer.token(seconds=3))
        return it.issuer.token(seconds=3), time.time() + 1

    writer = start("produce lines --file lines --rate 150 --quiet")
    reader = start("consume lines --from earliest --count 1501")
    one_transaction(it, "renewed", {"oauth_cb": renew}, 10)
    assert reader.communicate(timeout=WAIT_MAX_S)[0].split() == ["first", *lines] and writer.wait() == 0


def denials_and_hosts_hold_for_commands_too(it: Company) -> None:
    ann = it.by_token(it.issuer.token())
    it.run("acl add --user sso:ann --topic secret* --deny produce --host 127.0.0.0/8")
    it.run("acl add --user sso:ann --topic secret* --deny consume --host 10.0.0.1")
    it.create("secrets")
    assert "lacks the permission 'produce'" in it.says(ann, "produce secrets", EXIT_DENIED)
    assert it.says(ann, "consume secrets --from earliest --until-end") == "first\n"
    assert "NOT produce from 127.0.0.0/8" in it.run("acl list")


def a_revocation_ends_the_connections_of_one_certificate(it: Company) -> None:
    for name in ("lost", "kept"):
        it.authority.issue(name, "CN=app")
    lost, kept = it.connect("lost"), it.connect("kept")
    assert code_of_topic(lost) == TOPIC_DENIED
    it.authority.revoke("lost", form=Encoding.DER)
    with contextlib.suppress(ConnectionError):
        assert lost.file.read(1) == b""
    assert code_of_topic(kept) == TOPIC_DENIED and code_of_topic(it.connect("lost")) is None
    until("the controller", lambda: "new revocation lists" in (it.folder / "controller-1.log").read_text())
    assert "it was revoked" in it.says(it.by_certificate("lost"), "topic list", 3)


def the_cluster_chooses_the_name_in_a_certificate(it: Company) -> None:
    it.authority.issue("prod", r"CN=Doe\, Jane,OU=prod")
    it.authority.issue("spiffe", "O=SPIRE", "spiffe://example/web")
    assert it.user_of("prod") == "Doe, Jane"
    assert "it has no common name" in it.says(it.by_certificate("spiffe"), "topic list", EXIT_DENIED)
    assert "--user 'CN=admin'" in it.says(it.cluster.environment, "auth certificates --name subject", 1)

    it.run("acl add --user sso:root --allow admin")
    root, open_before = it.by_token(it.issuer.token("root")), it.connect("prod")
    assert "end your own login" in it.says(root, f"auth remove-issuer {it.issuer.url}", 1)
    it.says(root, "auth certificates --name uri")
    assert it.user_of("spiffe") == "spiffe://example/web"
    it.says(root, "auth certificates --name subject --mapping-rules RULE:^CN=([^,]*)$/$1/,DEFAULT")
    it.create("later")
    creations = [acl(TOPIC, "t", "Read", r"CN=Doe\, Jane,OU=prod")]
    assert it.connect(ADMIN).ask("CreateAcls", 3, {"creations": creations})["results"][0]["error_code"] == 0
    assert code_of_topic(open_before) == 0
    it.await_events("sso:root", "access_changed")


def full_disks_and_a_dead_provider_stop_no_login_and_no_event(it: Company) -> None:
    if not it.disks:
        raise Unsupported("it needs the right to mount a tmpfs")
    it.run("user create app", stdin="correct horse")
    it.run("quota set --user app --produce 1MiB")
    for name in ("a", "b"):
        it.create(name)
        it.run(f"consume t --group {name} --from earliest --count 1")
    it.issuer.is_up = False
    it.cluster.stop_all()
    for disk in it.disks:
        fill(disk)
    it.cluster.start_all()
    it.run("consume t --from earliest --count 1")
    assert log_in(it.connect(), "app", password="correct horse") == 0
    with contextlib.suppress(ConnectionError):
        raise AssertionError(f"clients take an answer for final: {offer(it.connect(), it.issuer.token())}")
    it.issuer.is_up = True

    carol, dave = it.by_token(it.issuer.token("carol")), it.connect()
    for line in (
        "group reset a --to earliest",
        "group reset b --to earliest",
        "group delete a",
        "topic delete a",
    ):
        it.says(carol, line)
    offer(dave, it.issuer.token("dave"))

    def first(**fields: int) -> list[object]:
        return [{"name": "t", "partitions": [{"partition_index": 0, **fields}]}]

    dave.ask("DeleteRecords", 2, {"topics": first(offset=1), "timeout_ms": 10_000})
    dave.ask("OffsetCommit", 8, {"group_id": "b", "topics": first(committed_offset=1)})
    dave.ask("DeleteGroups", 2, {"groups_names": ["b"]})
    dave.ask("DeleteTopics", 5, {"topic_names": ["b"], "timeout_ms": 10_000})
    it.await_events("sso:carol", "offsets_reset", "group_deleted", "topic_deleted")
    it.await_events("sso:dave", "records_deleted", "offsets_reset", "group_deleted", "topic_deleted")
    it.await_events(ADMIN, "quotas_changed", "access_changed", "topic_created")
    for disk in it.disks:
        give_back(disk)
    it.run("produce t", stdin="room again\n")
    it.run("acl add --user sso:eve --allow describe")
    seen = it.says(it.by_token(it.issuer.token("eve", groups=[])), "events")
    assert "quotas_changed" in seen and not any(it in seen for it in ("carol", "dave", "access_changed")), (
        seen
    )


def a_recovered_cluster_has_the_same_logins_and_no_deleted_record(it: Company) -> None:
    it.run("produce kept", stdin="0\n1\n2\n3\n")
    it.run("cluster object-store --backup-interval 5s")

    def await_backup() -> None:
        now_ms = time.time() * 1000 + 200
        until(
            "the back-up",
            lambda: (json.loads(it.run("cluster object-store -o json"))["backup_complete_ms"] or 0) > now_ms,
        )

    await_backup()
    inside_a_batch = [{"name": "kept", "partitions": [{"partition_index": 0, "offset": 2}]}]
    it.connect(ADMIN).ask("DeleteRecords", 2, {"topics": inside_a_batch, "timeout_ms": 10_000})
    # A deletion waits for the next commits in the back-up, which takes up to two intervals.
    # The third stores it.
    for _ in range(3):
        await_backup()
    lists = ("acl list", "user list", "auth show")
    before = list(map(it.run, lists))
    for server in list(it.cluster.running):
        it.cluster.kill(server)
        shutil.rmtree(it.folder / server, ignore_errors=True)
    it.cluster.start_all()
    it.run("cluster recover --take-over --lost-nodes all")
    assert list(map(it.run, lists)) == before
    read = it.says(it.by_token(it.issuer.token()), "consume kept --from earliest --until-end")
    assert read.split() == ["2", "3"], read
    it.await_events(ADMIN, "recovery_ordered")


def no_log_has_a_token(it: Company) -> None:
    logs = "".join(log.read_text() for log in it.folder.glob("*.log"))
    assert "another audience" in logs
    assert not [part for token in it.issuer.signed for part in token.split(".") if part[:30] in logs]


CASES = [
    a_bad_token_is_refused_with_its_reason,
    a_login_ends_with_its_token_and_a_new_token_renews_it,
    clients_outlive_their_tokens,
    denials_and_hosts_hold_for_commands_too,
    a_revocation_ends_the_connections_of_one_certificate,
    the_cluster_chooses_the_name_in_a_certificate,
    full_disks_and_a_dead_provider_stop_no_login_and_no_event,
    a_recovered_cluster_has_the_same_logins_and_no_deleted_record,
    no_log_has_a_token,
]
