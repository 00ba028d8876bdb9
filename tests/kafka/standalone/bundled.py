"""The recipes of docs/start/bundled-kafka.md."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from large_disks import large_disk
from testbed import disks
from testbed.ports import free_ports

from .as_fixture import IMAGE
from .laptop import PATIENCE_S, ROOT, Laptop, Server, until
from .on_disks import fill_until_refused, mounted

PAGE = ROOT / "docs/start/bundled-kafka.md"
FULL_S = 180
# Room for the headers of a batch and of its record.
OVERHEAD_BYTES = 16384


def recipe(heading: str) -> str:
    return PAGE.read_text().split(f"## {heading}\n")[1].split("```yaml\n")[1].split("```")[0]


def start_recipe(laptop: Laptop, heading: str, data: Path) -> Server:
    """The image's settings and the page's variables, but with all addresses on loopback."""
    environment = dict(re.findall(r'(PLIMSOLL_\w+): "(.*)"', recipe(heading)))
    assert environment["PLIMSOLL_KAFKA_ADVERTISE"] == "kafka:9092"
    for listener, port in zip(["", "SPU_", "KAFKA_"], free_ports(3), strict=True):
        environment[f"PLIMSOLL_{listener}LISTEN"] = f"127.0.0.1:{port}"
        environment[f"PLIMSOLL_{listener}ADVERTISE"] = f"127.0.0.1:{port}"
    flags = ["--config", str(IMAGE / "standalone.toml"), "--http-listen=127.0.0.1:0", "--free-ports"]
    return laptop.start(*flags, "--data-dir", data, environment=environment).ready()


def settings_of(server: Server, *topics: str) -> list[dict[str, str]]:
    admin = AdminClient({"bootstrap.servers": server.at["kafka"]})
    resources = [ConfigResource("topic", topic) for topic in topics]
    answers = admin.describe_configs(resources)
    configs = [answers[resource].result(PATIENCE_S) for resource in resources]
    return [{name: entry.value for name, entry in config.items()} for config in configs]


def on_pressure(laptop: Laptop, server: Server, topic: str) -> tuple[str, int]:
    """Returns the policy, and the age in ms below which it deletes nothing."""
    config = json.loads(laptop.type(f"topic describe {topic} -o json", server).stdout)["topic"]
    return config["on_pressure"], config["min_retention_ms"] or 0


class Writer:
    """A producer that numbers its records, with librdkafka's defaults."""

    def __init__(self, server: Server, settings: dict[str, int] | None = None) -> None:
        own = {"bootstrap.servers": server.at["kafka"], "message.max.bytes": 64 << 20}
        self.producer = Producer(own | (settings or {}))
        self.sent = 0
        self.outcomes: list[object] = []

    def send(self, topic: str, size_bytes: int, count: int = 1) -> None:
        for _ in range(count):
            self.producer.produce(topic, os.urandom(size_bytes), str(self.sent), on_delivery=self.delivered)
            self.sent += 1
        self.producer.poll(0)

    def delivered(self, error: object, _record: object) -> None:
        self.outcomes.append(error)

    def await_all(self) -> None:
        assert self.producer.flush(PATIENCE_S) == 0
        assert not any(self.outcomes), next(filter(None, self.outcomes))


class Sentry:
    """A server with the recipe for Sentry, and with the topics of Sentry's package."""

    def __init__(self, laptop: Laptop, python: Path, disk: Path) -> None:
        self.laptop = laptop
        self.program = [str(python), "-I", str(Path(__file__).with_name("with_sentry.py"))]
        self.server = start_recipe(laptop, "Sentry", disk / "data")
        self.address = self.server.at["kafka"]
        self.consumers: list[subprocess.Popen[bytes]] = []
        self.topics: dict[str, dict[str, str]] = json.loads(
            subprocess.check_output([*self.program, "topics"])
        )
        admin = AdminClient({"bootstrap.servers": self.address})
        # Snuba asks in this way: all at once, with one second of patience.
        wanted = [NewTopic(name, 1, 1, config=config) for name, config in self.topics.items()]
        for answer in admin.create_topics(wanted, operation_timeout=1).values():
            answer.result(PATIENCE_S)

    def consume(self, verb: str, group: str, *topics: str) -> Callable[[], dict[int, int]]:
        """Starts arroyo. The result tells the number and the size of each record that it has read."""
        output = self.laptop.home / f"{group}.records"
        with output.open("w") as records, output.with_suffix(".log").open("w") as log:
            command = [*self.program, verb, self.address, group, *topics]
            process = self.laptop.ends.enter_context(subprocess.Popen(command, stdout=records, stderr=log))
        self.laptop.ends.callback(process.kill)
        self.consumers.append(process)

        def read() -> dict[int, int]:
            assert process.poll() is None, output.with_suffix(".log").read_text()
            return {int(key): int(size) for key, size in re.findall(r"(\d+) (\d+)\n", output.read_text())}

        return read

    def await_commit(self, group: str, topic: str, offset: int) -> None:
        observer = Consumer({"bootstrap.servers": self.address, "group.id": group})
        committed = partial(observer.committed, [TopicPartition(topic, 0)], PATIENCE_S)
        until(f"{group} commits offset {offset}", lambda: committed()[0].offset >= offset)
        observer.close()

    def is_healthy(self) -> bool:
        [check] = re.findall(r"test: (.*)", recipe("Sentry"))
        return self.laptop.type(" ".join(json.loads(check)[2:]), self.server, code=None).returncode == 0


def sentry_gets_its_topics_and_its_largest_records(laptop: Laptop, python: Path) -> None:
    sentry = Sentry(laptop, python, mounted(laptop, large_disk(laptop.home / "disk", 100)))
    assert len(sentry.topics) == 76, "sentry-kafka-schemas has other topics now"
    for topic, found in zip(sentry.topics, settings_of(sentry.server, *sentry.topics), strict=True):
        assert sentry.topics[topic].items() <= found.items(), topic
    assert on_pressure(laptop, sentry.server, "events") == ("trim", 0)

    # Sentry itself only asks for its topics, so they get the defaults.
    admin = AdminClient({"bootstrap.servers": sentry.address})
    until("the topic", lambda: admin.list_topics("asked-for", PATIENCE_S).topics["asked-for"].partitions)
    [defaults] = settings_of(sentry.server, "asked-for")
    assert defaults["retention.ms"] == str(3 * 3_600_000) and defaults["max.message.bytes"] == "50000000"

    writer = Writer(sentry.server)
    configs = sentry.topics | {"asked-for": defaults}
    limits = {topic: int(config.get("max.message.bytes", 0)) for topic, config in configs.items()}
    large = {topic: limit - OVERHEAD_BYTES for topic, limit in limits.items() if limit >= 25_000_000}
    assert len(large) == 13, large
    for number, (topic, size_bytes) in enumerate(large.items()):
        read = sentry.consume("read", f"reader-of-{topic}", topic)
        writer.send(topic, size_bytes)
        writer.await_all()
        until(f"the record of {topic}", read)
        assert read() == {number: size_bytes}
        sentry.consumers.pop().kill()


def read_records_go_before_anything_is_refused(laptop: Laptop, python: Path) -> None:
    sentry = Sentry(laptop, python, mounted(laptop, disks.small_disk(laptop.home / "disk", 512)))
    read = sentry.consume("read", "ingest-consumer", "ingest-events")
    # A retry would hide a refusal.
    writer = Writer(sentry.server, {"retries": 0})
    for _ in range(30):
        writer.send("ingest-events", 1 << 20, count=20)
        writer.await_all()
        sentry.await_commit("ingest-consumer", "ingest-events", writer.sent)
    assert list(read()) == list(range(600))


def arroyo_lives_through_three_minutes_of_a_full_disk(laptop: Laptop, python: Path) -> None:
    disk = mounted(laptop, large_disk(laptop.home / "disk", 2, has_journal=True))
    sentry = Sentry(laptop, python, disk)
    forwarder = sentry.consume("forward", "ingest-consumer", "ingest-events", "events")
    stored = sentry.consume("read", "snuba-consumers", "events")
    writer = Writer(sentry.server)
    writer.send("ingest-events", 1000, count=100)
    until("the pipeline works", lambda: len(stored()) == 100)

    # These groups have a backlog, and no member until the disk is full. The second can't write its results.
    for group in ["late", "stuck"]:
        earlier = Consumer({"bootstrap.servers": sentry.address, "group.id": group})
        earlier.commit(offsets=[TopicPartition("ingest-transactions", 0, 0)], asynchronous=False)
        earlier.close()
    backlog = Writer(sentry.server)
    backlog.send("ingest-transactions", 1000, count=500)
    backlog.await_all()

    fill_until_refused(laptop, disk, sentry.server)
    full_until = time.monotonic() + FULL_S
    assert sentry.is_healthy()
    late_read = sentry.consume("read", "late", "ingest-transactions")
    stuck_forwarder = sentry.consume("forward", "stuck", "ingest-transactions", "transactions")
    transactions = sentry.consume("read", "transactions_group", "transactions")
    sentry.await_commit("late", "ingest-transactions", 500)
    assert list(late_read()) == list(range(500))
    while time.monotonic() < full_until:
        disks.fill(disk)
        writer.send("ingest-events", 1000, count=10)
        assert sentry.is_healthy()
        time.sleep(2)
    assert len(writer.outcomes) == 100 and not transactions(), "the disk was not full"

    disks.give_back(disk)
    writer.await_all()
    until("all events", lambda: sorted(stored()) == list(range(writer.sent)))
    until("all transactions", lambda: sorted(transactions()) == list(range(500)))
    sentry.await_commit("ingest-consumer", "ingest-events", writer.sent)
    sentry.await_commit("stuck", "ingest-transactions", 500)
    assert not forwarder() and not stuck_forwarder() and sentry.server.process.poll() is None


def mimir_and_tempo_get_their_topics_and_their_largest_batches(laptop: Laptop) -> None:
    disk = mounted(laptop, large_disk(laptop.home / "disk", 100))
    server = start_recipe(laptop, "Mimir and Tempo", disk / "data")
    topics = re.findall(r"`(?:topic: |[\w.-]+\.topic=)([\w-]+)`", PAGE.read_text())
    assert laptop.partitions(server) == dict.fromkeys(topics, 10) and len(topics) == 2
    writer = Writer(server)
    size_bytes = 16_000_000 - OVERHEAD_BYTES
    for topic in topics:
        assert settings_of(server, topic)[0]["retention.ms"] == str(24 * 3_600_000)
        assert on_pressure(laptop, server, topic) == ("trim", 3_600_000)
        writer.send(topic, size_bytes)
        writer.await_all()
        reader = Consumer({"bootstrap.servers": server.at["kafka"], "group.id": topic})
        reader.assign([TopicPartition(topic, partition, 0) for partition in range(10)])
        record = reader.poll(PATIENCE_S)
        assert len(record.value()) == size_bytes
        reader.commit(record, asynchronous=False)
        reader.close()


SENTRY_CASES = [
    sentry_gets_its_topics_and_its_largest_records,
    read_records_go_before_anything_is_refused,
    arroyo_lives_through_three_minutes_of_a_full_disk,
]
