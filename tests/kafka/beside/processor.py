"""The processor time that servers cost the machine, and its spread over their threads."""

import contextlib
import os
import resource
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from .servers import Result
from .sites import Site

# The compilers and the collector of a JVM do not limit its use of cores, and are none of the server's work.
JVM_THREADS = ("C1 ", "C2 ", "G1 ", "GC ")
# Tokio starts one such thread for each core, so they set no limit.
MULTIPLYING_THREADS = "tokio"

# The id and the name.
Thread = tuple[str, str]


def machine_s() -> float:
    """The busy time of all cores, without the waits for the disk and the time that a hypervisor took."""
    user, nice, system, _idle, _iowait, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def clients_s() -> float:
    """The time of this program and of its children that have ended. No server ends during a measurement."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


@contextlib.contextmanager
def metered(site: Site) -> Iterator[Result]:
    """After the block, `processor_s` in the result is the time of the machine less that of the clients.

    Plimsoll starts its write-back itself, while threads of the kernel do that of Kafka later. So the time of
    the servers' processes, `processes_s`, would not be fair. The block ends with a sync for the same reason.
    """
    result: Result = {}
    sync = os.sync if site.is_timed else lambda: None
    site.until_quiet()
    sync()
    before, processes_before = machine_s() - clients_s(), site.servers.processor_s()
    yield result
    sync()
    result["processor_s"] = machine_s() - clients_s() - before
    result["processes_s"] = site.servers.processor_s() - processes_before


def thread_times(site: Site) -> Counter[Thread]:
    """Returns the nanoseconds that each thread of the last node has run."""
    times: Counter[Thread] = Counter()
    for task in Path(f"/proc/{site.servers.processes[-1].pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = (task / "comm").read_text().strip()
            if not name.startswith(JVM_THREADS):
                times[task.name, name] = int((task / "schedstat").read_text().split()[0])
    return times


def cores_at_most(times: Counter[Thread]) -> Result:
    """If the busiest thread does a quarter of the work, a node can use 4 cores at most."""
    fixed = Counter({it: ns for it, ns in times.items() if not it[1].startswith(MULTIPLYING_THREADS)})
    [((_, name), busiest)] = fixed.most_common(1)
    return {"cores": times.total() / busiest, f"share of '{name}'": busiest / times.total()}
