"""Counts what each record costs the storage nodes. `scripts/bench counts` starts it.

Run it on a quiet machine. Under load, the counts are higher.
"""

import argparse
import dataclasses
import json
import platform
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from builds import need
from client import Missing
from figures import figure

from .callgrind import TICK, CountedCluster, Counts
from .servers import Servers, load_program, of_plimsoll

# The counts of the optimised build of the tests, for each kind of processor.
RECORDED = Path(__file__).with_name("counts.json")
RISE_MAX = 1.1
# A job of the node may fall into one measurement. A real rise is in all of them.
ATTEMPTS = 3
SINGLE_RECORDS = 1000
# The first records of a node fill its caches and pools.
WARM_RECORDS = 50
READ_MIB = 96
READS = 2
RECORDS_IN_MIB = 1024
# A multiple of the periods of the upkeep. Otherwise one more round of it would count for the records.
IDLE_S = 10.0
UPKEEP_S = 11.0

# For each workload, the fields of its `Counts`.
Table = dict[str, dict[str, float]]


@dataclass(frozen=True)
class Workload:
    """Records of 1 KiB, one at a time. With `is_read`, each MiB of a backlog is counted instead."""

    nodes: int = 1
    partitions: int = 1
    flags: Mapping[str, object] = field(default_factory=dict)
    is_read: bool = False


WORKLOADS = {
    "record": Workload(),
    "record_lz4": Workload(flags={"codec": "lz4"}),
    "record_and_consumer": Workload(flags={"reader": "plain"}),
    "record_and_fetch_session": Workload(flags={"reader": "session"}),
    "mib_read_1_partition": Workload(is_read=True),
    "mib_read_500_partitions": Workload(partitions=500, flags={"batch": 16384}, is_read=True),
    "record_3_replicas": Workload(nodes=3),
}
# The goals for the release build.
AT_MOST = {
    "record_instructions": 25_000,
    "record_and_consumer_instructions": 70_000,
    "record_and_fetch_session_instructions": 70_000,
    "record_3_replicas_system_calls": 18,
}


def count(cluster: CountedCluster, servers: Servers, name: str) -> Counts:
    """Subtracts what as many rounds of upkeep cost without a client.

    The time would be the wrong measure: a node that waits for a processor makes fewer rounds.
    """
    workload, topic = WORKLOADS[name], f"{name}-{time.time_ns()}"
    servers.create(topic, workload.partitions, workload.nodes)
    if workload.is_read:
        mode, records, runs, units = "consume", READ_MIB * RECORDS_IN_MIB, READS, READS * READ_MIB
        servers.load("fill", topic=topic, count=records, **workload.flags)
        servers.load(mode, topic=topic, count=records)
        # Syncs and checkpoints follow the writes.
        time.sleep(UPKEEP_S)
    else:
        mode, records, runs, units = "step", SINGLE_RECORDS, 1, SINGLE_RECORDS
        servers.load(mode, topic=topic, count=WARM_RECORDS, **workload.flags)
    cluster.take_counts("before")
    for _ in range(runs):
        servers.load(mode, topic=topic, count=records, **workload.flags)
    idle_until = time.monotonic() + IDLE_S
    busy, busy_ticks = cluster.take_counts(name)
    time.sleep(max(idle_until - time.monotonic(), 0))
    idle, idle_ticks = cluster.take_counts("idle")
    servers.load("delete", topic=topic)
    if not idle_ticks:
        raise RuntimeError(f"the profile has no call of {TICK}; was it renamed?")
    return (busy + idle * -(busy_ticks / idle_ticks)) * (1 / units)


def measure(binary: Path, builds: Path, folder: Path, names: Sequence[str]) -> Table:
    need(valgrind="valgrind", vgdb="valgrind")
    program, found = load_program(builds), {}
    folder.mkdir(exist_ok=True)
    for nodes in sorted({WORKLOADS[name].nodes for name in names}):
        with CountedCluster(binary, folder / f"{nodes}-nodes", nodes, byte_limit=8 << 30) as cluster:
            for name in (name for name in names if WORKLOADS[name].nodes == nodes):
                counts = dataclasses.asdict(count(cluster, of_plimsoll(program, cluster), name))
                found[name] = {what: round(value, 1) for what, value in counts.items()}
    return found


def show(found: Table, at_most: Mapping[str, float]) -> None:
    for name, counts in found.items():
        for what, value in counts.items():
            figure(f"{name}_{what}", [value], at_most=at_most.get(f"{name}_{what}"))


def repeatable(found: Table) -> Table:
    """A read makes so few allocations and system calls that the upkeep of its partitions hides them."""
    of_writes = ("instructions", "allocations", "system_calls_without_waits")
    return {
        name: {what: counts[what] for what in (("instructions",) if WORKLOADS[name].is_read else of_writes)}
        for name, counts in found.items()
    }


def check(binary: Path, builds: Path, folder: Path, names: Sequence[str], recorded: Table) -> bool:
    """Returns false if a count is too high in each attempt."""
    risen = {(name, what) for name in names for what in recorded[name]}
    for attempt in range(ATTEMPTS):
        left = [name for name in names if any(name == other for other, _ in risen)]
        found = measure(binary, builds, folder / f"attempt-{attempt}", left)
        show(found, {})
        risen = {(name, what) for name, what in risen if found[name][what] > RISE_MAX * recorded[name][what]}
    for name, what in sorted(risen):
        print(f"FAILED: {name} takes {found[name][what]} {what}; recorded are {recorded[name][what]}")
    return not risen


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m beside.counts", description=__doc__)
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("builds", type=Path, help="folder for the client")
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument(
        "--keep", type=Path, help="empty folder that keeps the profiles, for callgrind_annotate"
    )
    action = parser.add_mutually_exclusive_group()
    action.add_argument("--check", action="store_true", help="fail if a count has risen by a tenth")
    action.add_argument("--record", action="store_true", help=f"write the counts to {RECORDED.name}")
    given = parser.parse_args()
    recorded: dict[str, Table] = json.loads(RECORDED.read_text())
    machine = platform.machine()
    with tempfile.TemporaryDirectory(prefix="plimsoll-counts-") as temporary:
        folder = given.keep or Path(temporary)
        if given.check:
            if machine not in recorded:
                raise Missing(f"no counts are recorded for {machine}")
            return 0 if check(given.binary, given.builds, folder, given.workloads, recorded[machine]) else 1
        found = measure(given.binary, given.builds, folder, given.workloads)
    show(found, {} if given.record else AT_MOST)
    if given.record:
        recorded.setdefault(machine, {}).update(repeatable(found))
        RECORDED.write_text(json.dumps(recorded, indent=2) + "\n")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Missing as why:
        print(f"SKIPPED counts: {why}")
