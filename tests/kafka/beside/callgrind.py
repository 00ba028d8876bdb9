"""A cluster whose storage nodes run under callgrind, which counts what they do."""

import re
import subprocess
from collections.abc import Sequence
from dataclasses import astuple, dataclass

from testbed.cluster import Cluster

ALLOCATORS = ("malloc", "calloc", "realloc", "posix_memalign")
# One idle thread of tokio waits for the network. The others sleep on a condition variable, and are woken.
WAITS = (
    "epoll_wait",
    "epoll_pwait",
    "parking_lot::condvar::Condvar::wait_until_internal",
    "parking_lot::condvar::Condvar::notify_one_slow",
)
# A node calls this once in each round of upkeep. It is too large to be inlined from another crate.
TICK = "plimsoll_storage::volume::Volume::tick"
DUMP_MAX_S = 60


@dataclass(frozen=True)
class Counts:
    """Instructions are those outside the kernel."""

    instructions: float = 0
    allocations: float = 0
    system_calls: float = 0
    # A node that is quicker than its client waits for each request. A slower one finds several at once.
    system_calls_without_waits: float = 0

    def __add__(self, other: "Counts") -> "Counts":
        return Counts(
            self.instructions + other.instructions,
            self.allocations + other.allocations,
            self.system_calls + other.system_calls,
            self.system_calls_without_waits + other.system_calls_without_waits,
        )

    def __mul__(self, factor: float) -> "Counts":
        return Counts(*(count * factor for count in astuple(self)))


def calls_in(dump: str, function: str) -> int:
    """The name may have a version, and a level of recursion."""
    return sum(map(int, re.findall(rf"^cfn={function}(?:[@'].*)?\ncalls=(\d+)", dump, re.MULTILINE)))


def counts_in(dump: str) -> Counts:
    def line(name: str) -> list[str]:
        return dump.split(f"\n{name}:", 1)[1].split("\n", 1)[0].split()

    def calls(function: str) -> int:
        return calls_in(dump, function)

    totals = dict(zip(line("events"), map(int, line("totals")), strict=False))
    # Only under valgrind, a look at the clock is a system call.
    system_calls = totals["sysCount"] - calls("clock_gettime")
    waits = sum(map(calls, WAITS))
    return Counts(totals["Ir"], sum(map(calls, ALLOCATORS)), system_calls, system_calls - waits)


class CountedCluster(Cluster):
    """The controller runs as usual, and is not counted."""

    def wrapper(self, name: str) -> Sequence[str]:
        if not name.startswith("spu"):
            return ()
        flags = ("--collect-systime=yes", "--compress-strings=no", "--fair-sched=yes", "--trace-children=yes")
        return ("valgrind", "--tool=callgrind", *flags, f"--callgrind-out-file={self.folder}/{name}.counts")

    def take_counts(self, label: str) -> tuple[Counts, int]:
        """Returns the sum of all nodes since the last call, and their rounds of upkeep.

        The profiles stay in the folder, under this label.
        """
        nodes = {name: process.pid for name, process in self.running.items() if self.wrapper(name)}
        total, ticks = Counts(), 0
        for pid in nodes.values():
            subprocess.run(
                ["vgdb", f"--pid={pid}", "dump"], check=True, capture_output=True, timeout=DUMP_MAX_S
            )
        for name in nodes:
            [dump] = self.folder.glob(f"{name}.counts.*")
            text = dump.read_text()
            total += counts_in(text)
            ticks += calls_in(text, TICK)
            dump.rename(self.folder / f"{label}-{name}.callgrind")
        return total, ticks
