"""Moves from the versions of Apache Kafka that teams leave. Each case has a source of its own."""

import contextlib
import dataclasses
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

from confluent_kafka.admin import AclBinding, ConfigResource, NewTopic

from applications.program import write_properties
from cases import expect, until
from side import Side
from testbed.cluster import Cluster
from testbed.ports import free_ports

from .move import Move, fails
from .older import OlderKafka

PASSWORD = "battery"
# The old formats know no producer ids.
PLAIN: dict[str, object] = {"enable.idempotence": False}


@dataclasses.dataclass(frozen=True)
class Given:
    cluster: Cluster
    builds: Path
    topic: str
    ends: contextlib.ExitStack

    def move(self, version: str, brokers: int = 1, **changed: object) -> tuple[Move, OlderKafka]:
        settings = {key.replace("_", "."): value for key, value in changed.items()}
        kafka = OlderKafka(version, self.builds, self.cluster.folder / "kafka", self.ends, brokers, settings)
        return Move(kafka, self.cluster, Side(self.cluster.servers), self.builds, self.topic), kafka


def kafka_2_8_has_all_three_message_formats(given: Given) -> None:
    it, kafka = given.move("2.8.2")

    def set_format(version: str, timestamps: str) -> None:
        settings = {"message.format.version": version, "message.timestamp.type": timestamps}
        [changed] = kafka.admin.alter_configs([ConfigResource("topic", it.topic, settings)]).values()
        changed.result()
        until("the format", lambda: kafka.setting(it.topic, "message.timestamp.type") == timestamps)
        for codec in ("none", "gzip", "snappy", "lz4"):
            kafka.write(it.topic, range(20), kafka.producer(PLAIN | {"compression.type": codec}), headers=[])

    kafka.create(it.topic, 1, {"message.format.version": "0.9.0"})
    set_format("0.9.0", "CreateTime")
    set_format("0.10.2", "LogAppendTime")
    it.copy_once()
    set_format("0.10.2", "CreateTime")
    it.copy_once()
    set_format("2.8", "LogAppendTime")
    kafka.commit(it.topic, 30)
    it.copy_once()
    expect((it.ask("verify")["records"], it.ask("promote")["age_ms"]), (320, 0))
    # librdkafka has no time for a message of format 0, and -1 for its copy.
    theirs, ours = (side.contents(it.topic) for side in (kafka, it.here))
    expect([one[:2] + one[3:] for one in ours[:80]], [one[:2] + one[3:] for one in theirs[:80]])
    expect((ours[80:], it.here.committed(it.topic)), (theirs[80:], {(it.topic, 0): 30}))


def kafka_3_3_has_no_topic_ids(given: Given) -> None:
    it, kafka = given.move("3.3.2", inter_broker_protocol_version="2.7")
    it.begin(10)
    it.copy_once()
    it.expect_equal()
    kafka.make_again(it.topic)
    kafka.write(it.topic, range(20))
    it.refuses("promote", "has another record at offset")
    with it.running():
        it.await_stop("truncated")
        expect(len(it.recopy()), 10)
        it.await_copy()
    it.expect_equal()


def kafka_3_9_elects_a_broker_that_lacks_records(given: Given) -> None:
    it, kafka = given.move("3.9.1", 3)

    def in_sync() -> list[int]:
        return sorted(kafka.admin.list_topics(timeout=30).topics[it.topic].partitions[0].isrs)

    new = NewTopic(
        it.topic, 1, replica_assignment=[[2, 3]], config={"unclean.leader.election.enable": "true"}
    )
    kafka.admin.create_topics([new])[it.topic].result()
    until("the topic", lambda: bool(kafka.partitions(it.topic)))
    kafka.write(it.topic, range(5))
    with it.running():
        kafka.kill(3)
        until("a smaller in-sync set", lambda: in_sync() == [2])
        kafka.write(it.topic, range(3))
        it.await_copy()
        kafka.kill(2)
        kafka.start(3)
        until("the election", lambda: in_sync() == [3])
        kafka.write(it.topic, range(9))
        it.await_stop("truncated its log at offset 5")
    with it.running():
        it.refuses("promote", "truncated")
        expect(len(it.recopy()), 3)
        it.await_copy()
        it.expect_equal()
        expect(it.ask("promote")["age_ms"], 0)


def kafka_3_9_loses_its_tail_within_one_epoch(given: Given) -> None:
    it, kafka = given.move("3.9.1")
    it.begin(5)
    segment = kafka.folder / f"data-1/{it.topic}-0/{0:020}.log"
    synced = segment.stat().st_size
    kafka.write(it.topic, range(5))
    it.copy_once()
    kafka.kill(1)
    os.truncate(segment, synced)
    kafka.start(1)
    until("the leader", lambda: kafka.ends(it.topic) == (0, 5))
    kafka.write(it.topic, range(20))
    with it.running():
        it.await_stop("truncated")
    # Now nothing in the source tells of the loss.
    kafka.delete_records(it.topic, 10)
    it.refuses("promote", "truncated")


def run_in(folder: Path, line: str) -> None:
    subprocess.run(line.split(), cwd=folder, check=True, capture_output=True)


def make_old_certificates(folder: Path) -> None:
    """As older guides make them: of version 1, with only a common name, in JKS and PKCS12."""
    stores = f"-storepass {PASSWORD} -noprompt"
    run_in(folder, "openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -subj /CN=authority -out ca.pem")
    for name in ("localhost", "client"):
        run_in(
            folder, f"openssl req -newkey rsa:2048 -nodes -keyout {name}.key -subj /CN={name} -out {name}.csr"
        )
        run_in(folder, f"openssl x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -out {name}.pem")
        own = f"-in {name}.pem -inkey {name}.key"
        run_in(folder, f"openssl pkcs12 -export {own} -passout pass:{PASSWORD} -out {name}.p12")
    run_in(folder, f"openssl pkcs8 -topk8 -in client.key -passout pass:{PASSWORD} -out secret.key")
    for kind in ("jks", "pkcs12"):
        run_in(folder, f"keytool -importcert -file ca.pem -keystore trust.{kind} -storetype {kind} {stores}")
    source = f"-srckeystore client.p12 -srcstorepass {PASSWORD}"
    run_in(folder, f"keytool -importkeystore {source} -destkeystore client.jks -deststoretype jks {stores}")


def kafka_3_9_has_old_certificates_in_java_stores(given: Given) -> None:
    folder = given.cluster.folder
    make_old_certificates(folder)
    [port] = free_ports(1)
    it, kafka = given.move(
        "3.9.1",
        listeners=f"{{plain}},SSL://localhost:{port}",
        listener_security_protocol_map="CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL",
        ssl_keystore_location=folder / "localhost.p12",
        ssl_keystore_password=PASSWORD,
        ssl_truststore_location=folder / "trust.jks",
        ssl_client_auth="required",
        allow_everyone_if_no_acl_found="true",
    )
    it.begin(1)

    def plan(host: str = "localhost", /, **lines: object) -> str:
        settings = {f"ssl.{key.replace('_', '.')}": value for key, value in lines.items()}
        file = write_properties(folder / "client.properties", {"security.protocol": "SSL", **settings})
        return it.cluster.plimsoll(
            "mirror", "plan", "--from", f"{host}:{port}", "--command-config", str(file)
        )

    jks = {"truststore_location": folder / "trust.jks", "keystore_location": folder / "client.jks"}
    pkcs12 = {"truststore_location": folder / "trust.pkcs12", "keystore_location": folder / "client.p12"}
    pem = {"ca_location": folder / "ca.pem", "certificate_location": folder / "client.pem"}
    assert it.topic in plan(**jks, keystore_password=PASSWORD)
    assert it.topic in plan(**pkcs12, keystore_password=PASSWORD, truststore_password=PASSWORD)
    assert it.topic in plan(**pem, key_location=folder / "secret.key", key_password=PASSWORD)
    fails("password of the store", lambda: plan(**jks, keystore_password="wrong"))
    fails("certificate of the client", lambda: plan(ca_location=folder / "ca.pem"))
    fails("localhost", lambda: plan("127.0.0.1", **jks, keystore_password=PASSWORD))
    unchecked = {"keystore_password": PASSWORD, "endpoint_identification_algorithm": ""}
    assert it.topic in plan("127.0.0.1", **jks, **unchecked)
    untrusted = jks | {"truststore_location": folder / "client.pem"}
    fails("the server's certificate", lambda: plan(**untrusted, **unchecked))
    expect(kafka.ends(it.topic), (0, 1))


def kafka_3_9_ends_logins_throttles_and_hides_a_group(given: Given) -> None:
    [port] = free_ports(1)
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    it, kafka = given.move(
        "3.9.1",
        listeners=f"{{plain}},LOGIN://127.0.0.1:{port}",
        listener_security_protocol_map="CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
        sasl_enabled_mechanisms="PLAIN",
        listener_name_login_plain_sasl_jaas_config=f'{module} required user_mover="{PASSWORD}";',
        connections_max_reauth_ms=3000,
        quota_window_num=3,
    )
    rules = [
        ("TOPIC", "*", "READ"),
        ("TOPIC", "*", "DESCRIBE_CONFIGS"),
        ("GROUP", it.topic, "DESCRIBE"),
        ("BROKER", "kafka-cluster", "DESCRIBE"),
    ]
    acls = [AclBinding(kind, name, "LITERAL", "User:mover", "*", what, "ALLOW") for kind, name, what in rules]
    for done in kafka.admin.create_acls(acls).values():
        done.result()
    quota = ["--entity-type=users", "--entity-name=mover", "--add-config=consumer_byte_rate=1000000"]
    kafka.tool("kafka.admin.ConfigCommand", "--alter", *quota)
    it.begin(1)
    kafka.write(it.topic, range(80), kafka.producer({"batch.num.messages": 1}), value=os.urandom(100_000))
    kafka.create("hidden", 1)
    for topic in (it.topic, "hidden"):
        kafka.commit(topic, 0)
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "mover"}
    file = write_properties(it.cluster.folder / "client.properties", login | {"sasl.password": PASSWORD})
    it = dataclasses.replace(it, way=("--from", f"127.0.0.1:{port}", "--command-config", str(file)))
    it.copy_once("--without-acls")
    it.expect_equal()
    assert "connection" not in (it.cluster.folder / f"{it.topic}.log").read_text()
    it.refuses("promote", "group:hidden", "--groups=hidden")
    said = it.ask("promote")
    assert "group:hidden" in str(said["warnings"]) and "every record" not in said["change"], said
    expect(it.here.committed(it.topic), {(it.topic, 0): 0})


CASES: list[Callable[[Given], None]] = [
    kafka_2_8_has_all_three_message_formats,
    kafka_3_3_has_no_topic_ids,
    kafka_3_9_elects_a_broker_that_lacks_records,
    kafka_3_9_loses_its_tail_within_one_epoch,
    kafka_3_9_has_old_certificates_in_java_stores,
    kafka_3_9_ends_logins_throttles_and_hides_a_group,
]
