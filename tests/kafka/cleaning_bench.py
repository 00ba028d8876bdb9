"""Measures the cleaning of one compacted partition, beside Apache Kafka. `scripts/bench cleaning` starts it.

Each server runs alone on one node. A topic is filled, and then gets `cleanup.policy=compact`. The time counts
until its files have changed for the last time. A producer writes to the same partition all the while.
"""

import argparse
import contextlib
import os
import random
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from client import Missing
from figures import figure
from oracle.apache import running
from testbed.cluster import Cluster

TOPIC = "cleaned"
PROBE_KEY = b"probe"
MIB = 1 << 20
WAIT_MAX_S = 600
# Cleaning has ended when the files have shrunk, and then stay the same for this long.
QUIET_S = 4.0
BASELINE_S = 5.0
# Otherwise the cleaner looks for work only every 15 s.
KAFKA_SETTINGS = {"log.cleaner.backoff.ms": 50, "offsets.topic.replication.factor": 1}


@dataclass(frozen=True)
class Load:
    mib: int
    keys: int
    value_bytes: int


@dataclass(frozen=True)
class Server:
    address: str
    pid: int
    data: Path

    def sealed(self) -> list[tuple[Path, int]]:
        """The sealed segments of the topic, with their sizes."""
        found = []
        folders = [*self.data.glob(f"{TOPIC}-0"), *self.data.glob("partitions/*")]
        for path in sorted(path for folder in folders for path in folder.glob("*.log"))[:-1]:
            with contextlib.suppress(FileNotFoundError):
                found.append((path, path.stat().st_size))
        return found

    def memory_mib(self) -> float:
        lines = Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon:")) / 1024


@dataclass(frozen=True)
class Result:
    seconds: float
    before_mib: float
    after_mib: float
    memory_before_mib: float
    memory_peak_mib: float
    p99_before_ms: float
    p99_during_ms: float


@contextlib.contextmanager
def plimsoll(binary: Path, folder: Path) -> Iterator[Server]:
    with Cluster(binary, folder, nodes=1, auto_create=False, byte_limit=None) as cluster:
        yield Server(cluster.servers, cluster.running["spu-1"].pid, folder / "spu-1")


@contextlib.contextmanager
def apache_kafka(builds: Path, folder: Path) -> Iterator[Server]:
    with running(builds, folder, 1, lambda _node, _port: KAFKA_SETTINGS) as processes:
        [(address, process)] = processes.items()
        yield Server(address, process.pid, folder / "data-1")


def fill(server: Server, load: Load) -> list[int]:
    """Writes random keys. Each value begins with its number. Returns the last number of each key, or -1."""
    producer = Producer({"bootstrap.servers": server.address, "enable.idempotence": True, "linger.ms": 5})
    chooser, last = random.Random(57), [-1] * load.keys
    padding = chooser.randbytes(load.value_bytes - 8)
    # A record has a key of 12 bytes, and about 10 bytes of its own.
    for number in range(load.mib * MIB // (load.value_bytes + 22)):
        key = chooser.randrange(load.keys)
        last[key] = number
        while True:
            try:
                producer.produce(TOPIC, number.to_bytes(8) + padding, b"key-%08d" % key)
                break
            except BufferError:
                producer.poll(0.005)
    if producer.flush(WAIT_MAX_S):
        raise RuntimeError("the server does not take the records")
    return last


def check(server: Server, last: list[int]) -> None:
    """Reads the topic, and compares the last value of each key."""
    options = {"group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": server.address, **options})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    found = [-1] * len(last)
    with contextlib.closing(consumer):
        while (message := consumer.poll(60)) is not None and message.error() is None:
            if message.key() != PROBE_KEY:
                found[int(message.key()[4:])] = int.from_bytes(message.value()[:8])
    if message is None or message.error().code() != KafkaError._PARTITION_EOF or found != last:
        raise RuntimeError("the cleaned topic does not have the last value of each key")


@contextlib.contextmanager
def probing(server: Server) -> Iterator[list[tuple[float, float]]]:
    """Sends one record at a time. Yields the start time and the latency of each, in seconds."""
    producer = Producer({"bootstrap.servers": server.address, "enable.idempotence": True, "linger.ms": 0})
    samples: list[tuple[float, float]] = []
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(0.002):
            began = time.monotonic()
            producer.produce(TOPIC, b"x" * 100, PROBE_KEY)
            producer.flush(WAIT_MAX_S)
            samples.append((began, time.monotonic() - began))

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield samples
    finally:
        stop.set()
        thread.join()


def p99_ms(samples: list[tuple[float, float]], began: float, ended: float) -> float:
    latencies = sorted(latency for at, latency in samples if began <= at + latency and at <= ended)
    return 1000 * latencies[len(latencies) * 99 // 100]


def total_mib(files: list[tuple[Path, int]]) -> float:
    return sum(size for _, size in files) / MIB


def measure(server: Server, load: Load) -> Result:
    admin = AdminClient({"bootstrap.servers": server.address})
    config = {"segment.bytes": str(max(load.mib * MIB // 8, MIB)), "retention.ms": "-1"}
    admin.create_topics([NewTopic(TOPIC, 1, 1, config=config)])[TOPIC].result(WAIT_MAX_S)
    last = fill(server, load)
    for path, _ in server.sealed():
        with path.open("rb") as file:
            os.fsync(file.fileno())
    compact = ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.SET)
    change = ConfigResource(ConfigResource.Type.TOPIC, TOPIC, incremental_configs=[compact])
    with probing(server) as samples:
        time.sleep(1 + BASELINE_S)
        before = files = server.sealed()
        idle = peak = server.memory_mib()
        began = ended = time.monotonic()
        admin.incremental_alter_configs([change])[change].result(WAIT_MAX_S)
        while total_mib(files) > 0.9 * total_mib(before) or time.monotonic() < ended + QUIET_S:
            if time.monotonic() > began + WAIT_MAX_S:
                raise RuntimeError("the topic is not cleaned")
            time.sleep(0.02)
            peak = max(peak, server.memory_mib())
            if (now := server.sealed()) != files:
                files, ended = now, time.monotonic()
    check(server, last)
    latencies = p99_ms(samples, began - BASELINE_S, began), p99_ms(samples, began, ended)
    return Result(ended - began, total_mib(before), total_mib(files), idle, peak, *latencies)


def show(name: str, result: Result) -> Result:
    print(f"PLOT cleaning {name} " + " ".join(f"{key}={value:.2f}" for key, value in vars(result).items()))
    return result


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("builds", type=Path, help="folder for the jars of Apache Kafka")
    parser.add_argument("--mib", type=int, default=1024, help="size of the topic")
    parser.add_argument("--keys", type=int, default=1_000_000, help="number of keys")
    parser.add_argument("--value-bytes", type=int, default=100, help="size of a value, at least 8")
    given = parser.parse_args()
    load = Load(given.mib, given.keys, given.value_bytes)
    if load.value_bytes < 8 or not 0 < 2 * load.keys * (load.value_bytes + 22) <= load.mib * MIB:
        parser.error("a value needs 8 bytes, and the topic must have room for two records of each key")
    with tempfile.TemporaryDirectory() as folder, plimsoll(given.binary, Path(folder, "run")) as server:
        ours = show("plimsoll", measure(server, load))
    memory_mib, slowdown = (
        ours.memory_peak_mib - ours.memory_before_mib,
        ours.p99_during_ms / ours.p99_before_ms,
    )
    figure("cleaning-memory-mib", [memory_mib], at_most=128)
    figure("cleaning-producer-p99-ratio", [slowdown], at_most=2)
    try:
        with (
            tempfile.TemporaryDirectory() as folder,
            apache_kafka(given.builds, Path(folder, "run")) as server,
        ):
            theirs = show("apache-kafka", measure(server, load))
    except Missing as why:
        print(f"SKIPPED cleaning-speed-beside-kafka: {why}")
        return 0
    speed = (ours.before_mib / ours.seconds) / (theirs.before_mib / theirs.seconds)
    figure("cleaning-speed-beside-kafka", [speed], at_least=1)
    return 0


if __name__ == "__main__":
    sys.exit(main())
