"""The clusters on which rows are measured, with their interfaces and their prepared topics."""

import contextlib
import dataclasses
import functools
import itertools
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Self
from urllib.parse import urljoin

from cases import expect
from client import Missing
from testbed.cluster import Cluster
from testbed.disks import MountError, small_disk

from .servers import CLIENT_MAX_S, DELETE_DELAY_MS, Result, Servers, load_program, of_kafka, of_plimsoll

# The servers count as quiet when they use less than this share of a core.
QUIET_SHARE, QUIET_MAX_S = 0.15, 5
LARGE_BATCH, SMALL_BATCH = 1_000_000, 16384


@dataclass(frozen=True)
class Input:
    """The size of a row's work. Each measurement reads the fields that it needs."""

    partitions: int = 1
    records: int = 0
    record_bytes: int = 1024
    batch_bytes: int = SMALL_BATCH
    codec: str = "none"
    keys: int = 1 << 30
    clients: int = 1
    topics: int = 1
    groups: int = 1
    # Records a second.
    rate: int = 0
    seconds: float = 1.5

    def tiny(self) -> Self:
        """Shrinks the input for a smoke test."""
        return dataclasses.replace(
            self,
            partitions=min(self.partitions, 4),
            records=min(self.records, 600),
            keys=min(self.keys, 100),
            clients=min(self.clients, 2),
            topics=min(self.topics, 3),
            groups=min(self.groups, 2),
            rate=min(self.rate, 2000),
            seconds=self.seconds / 8,
        )

    def producer_flags(self) -> dict[str, object]:
        """Keys spread the records over all partitions, which keeps batches small."""
        sizes = {"count": self.records, "size": self.record_bytes, "batch": self.batch_bytes}
        return {**sizes, "codec": self.codec, "keyed": "true", "keys": self.keys}


@dataclass(frozen=True)
class Setup:
    """A pair of clusters. Its rows share it, and no other cluster runs meanwhile."""

    name: str
    nodes: int = 1
    # Kafka first runs the rows for this long, and each at least once. With 0, it starts cold.
    warm_s: float = 1
    has_tls: bool = False
    # If set, each node gets a filesystem of this size.
    disk_mib: int = 0
    kafka_settings: Mapping[str, object] = field(default_factory=dict, compare=False)


@dataclass(frozen=True)
class FilledTopic:
    name: str
    # With the first record of each partition, which its creation writes.
    records: int
    # Record number N has the time `first_ms + N`.
    first_ms: int


class Site:
    """A running cluster of either kind."""

    def __init__(
        self, title: str, setup: Setup, servers: Servers, builds: Path, folder: Path, cluster: Cluster | None
    ) -> None:
        self.title, self.setup, self.servers = title, setup, servers
        self.builds, self.folder = builds, folder
        self.is_kafka = cluster is None
        # Without it, nothing waits for the disk or for quiet servers.
        self.is_timed = True
        self.disks: Sequence[Path] = ()
        self.is_populated = False
        self.endings = contextlib.ExitStack()
        self._cluster = cluster
        self._filled: dict[Input, FilledTopic] = {}
        self._numbers = itertools.count()
        self._removes_files_at = 0.0

    @property
    def cluster(self) -> Cluster:
        assert self._cluster, "only Plimsoll has this interface"
        return self._cluster

    def new_name(self) -> str:
        return f"bench-{next(self._numbers)}"

    @contextlib.contextmanager
    def topic(self, partitions: int, syncs: str = "never") -> Iterator[str]:
        """Yields a new topic. Its acknowledgements wait for a sync `never`, `always`, or as by `default`."""
        name = self.new_name()
        settings = ["flush.messages=1"] if syncs == "always" else []
        self.servers.create(name, partitions, self.setup.nodes, *settings)
        if syncs == "default" and not self.is_kafka:
            self.cluster.plimsoll("topic", "alter", name, "--flush", "auto")
            self.cluster.until_nodes_know()
        try:
            yield name
        finally:
            self.servers.load("delete", topic=name)
            self._removes_files_at = time.monotonic() + (DELETE_DELAY_MS / 1000 if self.is_kafka else 0)

    def fill(self, topic: str, given: Input) -> FilledTopic:
        first_ms = time.time_ns() // 10**6 + 1
        flags = given.producer_flags()
        written = self.servers.load("produce", topic=topic, seconds=CLIENT_MAX_S, first_ms=first_ms, **flags)
        expect(written["records"], given.records)
        return FilledTopic(topic, given.records + given.partitions, first_ms)

    def filled(self, given: Input) -> FilledTopic:
        """Returns a topic with these records, which all rows share. They must not change it."""
        contents = dataclasses.replace(given, clients=1)
        if contents not in self._filled:
            name = self.new_name()
            self.servers.create(name, given.partitions, self.setup.nodes)
            self._filled[contents] = self.fill(name, given)
        return self._filled[contents]

    def expect_written(self, topic: str, given: Input, records: float) -> None:
        expect(self.servers.load("ends", topic=topic)["records"], records + given.partitions)

    def until_quiet(self) -> None:
        """Earlier work, such as the removal of a topic, must not count for the next row."""
        if self.is_timed:
            time.sleep(max(self._removes_files_at - time.monotonic(), 0))
        ends, pause = time.monotonic() + QUIET_MAX_S, 0.1
        while self.is_timed and time.monotonic() < ends:
            before = self.servers.processor_s()
            time.sleep(pause)
            if self.servers.processor_s() - before <= QUIET_SHARE * pause:
                return

    def command(self, *words: str) -> tuple[str, Result]:
        """Runs a command of `plimsoll`. Returns its output, and its time from start to end."""
        with stopwatch() as result:
            output = self.cluster.plimsoll(*words, limit_s=CLIENT_MAX_S)
        return output, result

    def command_into(self, file: IO[bytes], *words: str) -> Result:
        """As `command`, for large outputs."""
        command, environment = [str(self.cluster.binary), *words], self.cluster.environment
        with stopwatch() as result:
            done = subprocess.run(
                command, stdout=file, stderr=subprocess.PIPE, timeout=CLIENT_MAX_S, env=environment
            )
        expect((done.returncode, done.returncode and done.stderr), (0, 0))
        return result

    def page(self, link: str) -> tuple[str, Result]:
        """Fetches a page of the console. Returns its HTML, and the time that this took."""
        address = urljoin(self._console, link)
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with stopwatch() as result, direct.open(address, timeout=CLIENT_MAX_S) as answer:
            text: str = answer.read().decode()
        return text, result

    @functools.cached_property
    def _console(self) -> str:
        console = self.endings.enter_context(self.started("console", "--listen", "127.0.0.1:0"))
        assert console.stdout
        return console.stdout.readline().split()[-1]

    @contextlib.contextmanager
    def started(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        """Runs a command of `plimsoll` that does not end by itself."""
        command, environment = [str(self.cluster.binary), *words], self.cluster.environment
        with (
            (self.folder / "commands.log").open("a") as log,
            subprocess.Popen(
                command, stdout=subprocess.PIPE, stderr=log, text=True, env=environment
            ) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    @contextlib.contextmanager
    def another(self, *node_flags: str) -> Iterator["Site"]:
        """Runs a further cluster of the same program, with one node."""
        with (
            tempfile.TemporaryDirectory(dir=self.folder) as folder,
            plimsoll_site(
                self.title, self.cluster.binary, self.builds, Path(folder), self.setup, node_flags
            ) as site,
        ):
            site.is_timed = self.is_timed
            yield site


@contextlib.contextmanager
def stopwatch() -> Iterator[Result]:
    """After the block, the result has its time as `seconds`."""
    result: Result = {}
    began = time.monotonic()
    yield result
    result["seconds"] = time.monotonic() - began


@contextlib.contextmanager
def small_disks(setup: Setup, folder: Path, name: str) -> Iterator[list[Path]]:
    """Mounts a filesystem at the data directory of each node, if the setup asks for that."""
    disks = [folder / f"{name}-{node + 1}" for node in range(setup.nodes) if setup.disk_mib]
    with contextlib.ExitStack() as stack:
        for disk in disks:
            try:
                stack.enter_context(small_disk(disk, setup.disk_mib))
            except MountError as why:
                raise Missing(str(why)) from why
        yield disks


@contextlib.contextmanager
def plimsoll_site(
    title: str, binary: Path, builds: Path, folder: Path, setup: Setup, node_flags: Sequence[str] = ()
) -> Iterator[Site]:
    with (
        small_disks(setup, folder, "spu") as disks,
        Cluster(
            binary,
            folder,
            setup.nodes,
            tls=setup.has_tls,
            auto_create=False,
            byte_limit=None,
            rebalances=bool(disks),
            node_flags=node_flags,
        ) as cluster,
    ):
        site = Site(title, setup, of_plimsoll(load_program(builds), cluster), builds, folder, cluster)
        site.disks = disks
        with site.endings:
            yield site


@contextlib.contextmanager
def kafka_site(beside: Site, folder: Path) -> Iterator[Site]:
    setup, ours = beside.setup, beside.servers
    with (
        small_disks(setup, folder, "data") as disks,
        of_kafka(
            ours.program, beside.builds, folder, setup.nodes, ours.certs, setup.kafka_settings
        ) as servers,
    ):
        site = Site("Kafka", setup, servers, beside.builds, folder, None)
        site.disks = disks
        yield site
