"""The kinds of Rust tests. The module of a test gives its kind, or else its binary does."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from builds import Test
from jobs import LIMIT_S, Job
from machine import SLOTS_PER_CORE
from results import count_rust_test

ALONE = 1_000_000


@dataclass(frozen=True)
class Kind:
    name: str
    binaries: tuple[str, ...] = ()
    module: str = ""
    limit_s: int = LIMIT_S


LIBRARIES = (
    *("advice", "chaos", "cli", "client", "console", "controller", "health", "host", "kafka", "kafka/terms"),
    *("mirror", "proto", "schema", "spu", "storage", "tests", "tests/history", "tier"),
)
IN_ONE_PROCESS = (
    "client/documented",
    "proto/formats",
    "tests/history/rules",
    "tests/repository",
)
WITH_SERVERS = (
    "cli/commands",
    "client/against_clusters",
    "client/memory",
    "tests/object_store",
    "tests/servers",
)

UNIT = Kind("unit", binaries=(*LIBRARIES, *IN_ONE_PROCESS))
CLUSTER = Kind("cluster", binaries=WITH_SERVERS)
SIMULATION = Kind("simulation", binaries=("tests/simulation",))
REAL_DISKS = Kind("real disks", binaries=("storage/disks", "tests/volumes"))
# The demo needs two processor minutes, and waits as long as it makes progress.
CHAOS = Kind("chaos", binaries=("chaos/clusters",), limit_s=2 * LIMIT_S)
LONG = Kind("long", module="long")
LONG_SEEDS = Kind("long seeds", module="long_seeds", limit_s=5 * LIMIT_S)
LONG_PROOF = Kind("long proof", module="long_proof")
OUTSIDE = Kind("outside programs", module="minio")

# The slowest come first, so that no long test runs alone at the end.
QUICK = (SIMULATION, CLUSTER, REAL_DISKS, UNIT, CHAOS)
KINDS = (*QUICK, LONG, LONG_SEEDS, LONG_PROOF, OUTSIDE)


def kinds_of(test: Test) -> list[Kind]:
    """`objections` reports a test that has not exactly one."""
    modules = test.name.split("::")[:-1]
    by_module = [kind for kind in KINDS if kind.module in modules]
    return by_module or [kind for kind in KINDS if test.binary.name in kind.binaries]


def objections(tests: Sequence[Test]) -> list[str]:
    """Takes all tests of the workspace."""
    found = []
    for test in tests:
        if len(kinds := kinds_of(test)) != 1:
            found.append(f"{test} must have one kind, and has {[kind.name for kind in kinds]}")
    used = {kind for test in tests for kind in kinds_of(test)}
    found += [f"no test is of the kind {kind.name}" for kind in KINDS if kind not in used]
    return found


def jobs_of(kinds: Sequence[Kind], tests: Sequence[Test]) -> list[Job]:
    return [job_of(test, kind) for kind in kinds for test in tests if kinds_of(test) == [kind]]


def job_of(test: Test, kind: Kind) -> Job:
    slots = 1
    if test.binary.name in CHAOS.binaries:
        # These judge a whole cluster by the clock.
        slots = ALONE
    elif test.binary.name in SIMULATION.binaries or kind == LONG:
        # Many of these compute all the time.
        slots = SLOTS_PER_CORE
    command = [str(test.binary.file), "--exact", test.name, "--nocapture"]
    return Job(str(test), command, count_rust_test, test.binary.folder, slots=slots, limit_s=kind.limit_s)
