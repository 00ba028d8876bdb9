"""The users of a cluster during the chaos scenario `rolling-upgrade`.

The scenario starts this program, and replaces the servers.

Usage: python -m lifetime.upgrade EARLIER PRESENT FOLDER CONTROLLERS SERVERS

Each line of the input is an order, which gets the answer `done`:

    advance N                  waits until each topic has taken N further records
    check earlier|present      stops the load, reads all back, and uses both command lines;
                               the servers have this build
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path

from cases import expect
from side import Side, shown
from testbed.cluster import Cluster

from .companions import Mirror, Worker, await_backup
from .load import Load, Stream

LISTINGS = (
    "cluster status",
    "controller list",
    "spu list",
    "topic list",
    "topic describe compacted",
    "topic describe tiered",
    "partition list",
    "group list",
    "group describe readers",
    "transaction list",
    "disk",
    "events",
    "alert list",
    "user list",
    "acl list",
    "quota list",
)


class Users:
    """All programs that use the cluster."""

    def __init__(self, cluster: Cluster, source: Cluster) -> None:
        cluster.plimsoll("cluster", "object-store", "--backup-interval", "10s")
        Side(source.servers).create("mirrored", 1)
        mirrored = Stream(Side(source.servers), "mirrored")
        self.load = Load(Side(cluster.servers), limits={})
        self._worker = Worker(cluster, self.load.streams[0])
        self._mirror = Mirror(cluster, source, mirrored)
        self.load.streams.append(mirrored)

    @contextmanager
    def busy(self) -> Iterator[None]:
        """The streams end first, so that the worker and the mirror can catch up."""
        with self._mirror.copying(), self._worker.working(), self.load.flowing():
            yield


def use_command_line(cluster: Cluster, binary: Path) -> None:
    cluster.binary = binary
    cluster.plimsoll("topic", "create", "by-hand")
    cluster.plimsoll("topic", "alter", "by-hand", "--retention-bytes", "64MiB")
    for line in "one\n", "two\n":
        cluster.plimsoll("produce", "by-hand", stdin=line)
        expect(
            cluster.plimsoll("consume", "by-hand", "--group=readers", "--from=earliest", "--until-end"), line
        )
    for listing in LISTINGS:
        cluster.plimsoll(*listing.split())
    expect(shown(cluster, "topic", "describe", "by-hand")["topic"]["retention_bytes"], 64 << 20)
    cluster.plimsoll("group", "delete", "readers")
    cluster.plimsoll("topic", "delete", "by-hand")


def main() -> None:
    earlier, present, folder = map(Path, sys.argv[1:4])
    # It starts no server, and only runs commands.
    cluster = Cluster(earlier, folder, 0)
    cluster.environment["PLIMSOLL_CONTROLLER"] = sys.argv[4]
    cluster.kafka = sys.argv[5].split(",")
    with Cluster(earlier, folder / "source", 1) as source:
        users = Users(cluster, source)
        orders = (line.split() for line in sys.stdin)
        for first in orders:
            with users.busy():
                build = advance(users.load, chain([first], orders))
            check(cluster, users.load, (earlier, present))
            cluster.binary = earlier if build == "earlier" else present
            print("done", flush=True)


def advance(load: Load, orders: Iterator[list[str]]) -> str:
    """Follows the orders up to a check, and returns the build that this names."""
    for verb, value in orders:
        if verb == "check":
            return value
        load.advance(int(value))
        print("done", flush=True)
    raise SystemExit("the scenario has ended before its check")


def check(cluster: Cluster, load: Load, command_lines: tuple[Path, Path]) -> None:
    uploaded = sum(file.stat().st_size for file in (cluster.folder / "bucket").rglob("*") if file.is_file())
    assert uploaded > 100_000, "no records are in the object store"
    await_backup(cluster)
    for stream in load.streams:
        stream.check_whole()
    for binary in command_lines:
        use_command_line(cluster, binary)


if __name__ == "__main__":
    main()
