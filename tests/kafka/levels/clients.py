"""The commands that write and read with each client.

A writer sends each line `NUMBER:VALUE` of its standard input as a key and a value. At the end of the input it
waits for all acknowledgements, and exits. A reader starts at the first record, and never ends. They print:

    acknowledged NUMBER
    read NUMBER PARTITION OFFSET
    error TEXT
"""

import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from applications.downloads import LIBRARIES, SMALL_JAVA, compiled
from builds import jars
from testbed.cluster import Cluster

HERE = Path(__file__).parent


@dataclass(frozen=True)
class Client:
    """One client library. Its topic has the same name."""

    name: str
    writer: Sequence[str]
    # Takes the name of a new group.
    reader: Callable[[str], Sequence[str]]
    # Finds an error that the writer retries in a line of its log. The first group is the error's name.
    retried: re.Pattern[str]
    # The client's name for the refusal of a full disk.
    disk_full: str
    # Without idempotence, a retry may reorder or duplicate records.
    is_idempotent: bool = True
    # The errors that promise that nothing was written, so that a retry makes no duplicate.
    not_written: Sequence[str] = ()
    # `plimsoll produce` prints no line for each record. It exits with 0 only if all were acknowledged.
    prints_acknowledgements: bool = True


def all_clients(cluster: Cluster, builds: Path) -> list[Client]:
    return [
        java(cluster, builds),
        librdkafka(cluster, is_idempotent=False),
        # The only writer with a setting. By default librdkafka does not keep the order when it retries.
        librdkafka(cluster, is_idempotent=True),
        sdk(cluster),
    ]


def java(cluster: Cluster, builds: Path) -> Client:
    name = "java"
    program = [*SMALL_JAVA, "-cp", compiled(builds, HERE, jars(builds, LIBRARIES)), "Client"]
    return Client(
        name,
        writer=[*program, "write", cluster.servers, name],
        reader=lambda group: [*program, "read", cluster.servers, name, group],
        retried=re.compile(r"Got error produce response .* Error: (\w+)"),
        disk_full="KAFKA_STORAGE_ERROR",
    )


def librdkafka(cluster: Cluster, *, is_idempotent: bool) -> Client:
    name = "librdkafka-idempotent" if is_idempotent else "librdkafka"
    settings = ["enable.idempotence=true"] if is_idempotent else []
    program = [sys.executable, str(HERE / "with_librdkafka.py")]
    return Client(
        name,
        writer=[*program, "write", cluster.servers, name, *settings],
        reader=lambda group: [*program, "read", cluster.servers, name, group],
        retried=re.compile(r"encountered error: (?:Broker|Local): (Disk error|.*?(?= \(actions))"),
        disk_full="Disk error",
        is_idempotent=is_idempotent,
        not_written=("Disk error", "Not enough in-sync replicas", "Not leader for partition"),
    )


def sdk(cluster: Cluster) -> Client:
    name = "sdk"
    program = str(cluster.binary)
    return Client(
        name,
        writer=[program, "produce", name, "--key-separator", ":"],
        reader=lambda _group: [program, "consume", name, "--format", r"read %k %p %o\n"],
        # The command reports only the first refusal of each kind.
        retried=re.compile(r"partition \d+: ([A-Z_]{4,})"),
        disk_full="DISK_FULL",
        prints_acknowledgements=False,
    )
