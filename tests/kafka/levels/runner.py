"""Runs the cases of this folder."""

import contextlib
import os
import signal
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from client import Missing
from large_disks import large_disk
from testbed.cluster import Cluster
from testbed.disks import MountError

from .clients import all_clients
from .tour import DISK_GIB, Tour
from .traffic import flowing
from .verdict import faults_of_history, faults_of_stays, table

LEVELS = "levels"
ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True)
class Case:
    name: str
    nodes: int
    # Of the topic of each client.
    partitions: int


CASES = (Case("one_node", nodes=1, partitions=1), Case("three_nodes", nodes=3, partitions=24))


def run_levels(binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    """Runs the cases in the main thread, where a signal can end them."""
    if os.geteuid() != 0:
        raise Missing("only root may mount the disks")
    outcomes: Counter[str] = Counter()
    folder.mkdir()
    for case in (case for case in CASES if not only or case.name in only):
        began = time.monotonic()
        try:
            with cleaning_up_after_signals():
                faults = run_case(case, binary, builds, folder / case.name)
        except MountError as why:
            raise Missing(str(why)) from None
        except Missing:
            raise
        except Exception:
            faults = [traceback.format_exc()]
        outcome = "failed" if faults else "passed"
        outcomes[outcome] += 1
        title = f"{outcome:8}{time.monotonic() - began:6.1f} s  {LEVELS} {case.name}"
        print(title, *faults, sep="\n    ", flush=True)
    return outcomes


def run_case(case: Case, binary: Path, builds: Path, folder: Path) -> list[str]:
    """Prints the table, and returns the faults."""
    # The cluster does not rebalance. Leaderships that return one by one would delay Kafka clients for
    # seconds, at whichever level the disks are by then.
    cluster = Cluster(binary, folder, case.nodes, auto_create=False, byte_limit=None)
    with contextlib.ExitStack() as ends:
        disks = [
            ends.enter_context(large_disk(folder / f"spu-{spu}", DISK_GIB, has_journal=True))
            for spu in range(1, case.nodes + 1)
        ]
        clients = all_clients(cluster, builds)
        ends.enter_context(cluster)
        topics = [client.name for client in clients]
        cluster.plimsoll("topic", "create", *topics, f"--partitions={case.partitions}", "--retention=7d")
        cluster.until_nodes_know()
        traffics = [ends.enter_context(flowing(cluster, client)) for client in clients]
        tour = Tour(cluster, disks, traffics)
        try:
            tour.run()
        finally:
            print(table(traffics, tour.course), flush=True)
        faults = [*faults_of_stays(traffics, tour.course), *tour.course.faults]
        for traffic in traffics:
            name = traffic.client.name
            faults += [f"at the end: {name}: {fault}" for fault in faults_of_history(traffic)]
        return faults


@contextlib.contextmanager
def cleaning_up_after_signals() -> Iterator[None]:
    """Turns the first signal into an exception, and lets no further one disturb the cleaning up."""

    def end(number: int, _frame: object) -> None:
        for ending in ENDING_SIGNALS:
            signal.signal(ending, signal.SIG_IGN)
        sys.exit(128 + number)

    handlers = {ending: signal.signal(ending, end) for ending in ENDING_SIGNALS}
    try:
        yield
    finally:
        for ending, handler in handlers.items():
            signal.signal(ending, handler)
