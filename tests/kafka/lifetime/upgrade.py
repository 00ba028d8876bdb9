"""A rolling upgrade under a mixed load, the way back, and the earlier command line.

Usage: python -m lifetime.upgrade EARLIER PRESENT. tests/compat/upgrade starts it.
"""

import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cases import expect
from side import Side, shown
from testbed.cluster import Cluster

from .companions import Mirror, Worker, await_backup
from .load import KEYS, Load, Stream, three_machines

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


def may_restart(cluster: Cluster) -> None:
    cluster.plimsoll("cluster", "upgrade", "--check", "--wait", "120s", limit_s=130)


def roll(cluster: Cluster, load: Load, binary: Path, kinds: tuple[str, str]) -> None:
    cluster.binary = binary
    for kind in kinds:
        for index in range(3):
            may_restart(cluster)
            cluster.stop(f"{kind}-{index + 1}")
            load.advance()
            (cluster.start_node if kind == "spu" else cluster.start_controller)(index)
    may_restart(cluster)
    load.advance(KEYS)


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
    earlier, present = map(Path, sys.argv[1:])
    folder = Path(tempfile.mkdtemp(prefix="plimsoll-upgrade-"))
    print(f"upgrade: after a failure, the logs stay in {folder}", flush=True)
    source = Cluster(earlier, folder / "source", 1)
    with three_machines(earlier, folder) as cluster, source:
        users = Users(cluster, source)
        with users.busy():
            users.load.advance(3 * KEYS)
        for step, binary, kinds in (
            ("up", present, ("spu", "controller")),
            ("back", earlier, ("controller", "spu")),
            ("up again", present, ("spu", "controller")),
        ):
            with users.busy():
                roll(cluster, users.load, binary, kinds)
            check(cluster, users.load, step, (earlier, present))
            cluster.binary = binary
        with users.busy():
            cluster.plimsoll("cluster", "finalize")
            users.load.advance(3 * KEYS)
        check(cluster, users.load, "finalized", (earlier, present))
    shutil.rmtree(folder)


def check(cluster: Cluster, load: Load, step: str, command_lines: tuple[Path, Path]) -> None:
    uploaded = sum(file.stat().st_size for file in (cluster.folder / "bucket").rglob("*") if file.is_file())
    assert uploaded > 100_000, "no records are in the object store"
    await_backup(cluster)
    for stream in load.streams:
        stream.check_whole()
    for binary in command_lines:
        use_command_line(cluster, binary)
    print(f"upgrade: {step}:", *(f"{it.topic}={it.confirmed}" for it in load.streams), flush=True)


if __name__ == "__main__":
    main()
