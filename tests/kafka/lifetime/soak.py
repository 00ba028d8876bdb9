"""Runs one cluster for hours. Its memory, descriptors, threads and files must level off."""

import argparse
import itertools
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

from side import Side
from testbed.cluster import Cluster

from .load import Load, three_machines
from .visits import commit_texts, fill_history, visit

# From the middle third of a run to the last one. In two hours, 2 MiB are 0.05 MiB a minute.
GROWTH_MAX = {"memory_mib": 2, "descriptors": 5, "threads": 1, "files": 20, "disk_mib": 4}
VISITS_A_SAMPLE, REPORT_EVERY_S = 7, 300


def sizes_of_process(name: str, pid: int) -> Iterator[tuple[str, str, float]]:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    yield name, "memory_mib", int(status["RssAnon"].split()[0]) / 1024
    yield name, "threads", int(status["Threads"])
    yield name, "descriptors", len(list(Path(f"/proc/{pid}/fd").iterdir()))


def sizes(cluster: Cluster) -> Iterator[tuple[str, str, float]]:
    for server, process in cluster.running.items():
        assert process.poll() is None, f"{server} has ended"
        yield from sizes_of_process(server, process.pid)
        # A controller runs its metadata store in a process of its own.
        for child in subprocess.run(["pgrep", "-P", str(process.pid)], capture_output=True).stdout.split():
            yield from sizes_of_process(server.replace("controller", "store"), int(child))
        # Files vanish meanwhile, so the exit code of du tells nothing.
        listed = subprocess.run(
            ["du", "-ab", cluster.folder / server], capture_output=True
        ).stdout.splitlines()
        # A server removes some files when the load ends, so its directory is no evidence.
        (cluster.folder / f"{server}.files").write_bytes(b"\n".join(listed))
        yield server, "files", len(listed)
        yield server, "disk_mib", int(listed[-1].split()[0]) / 2**20


def thirds(values: Sequence[float]) -> list[float]:
    return [statistics.median(values[len(values) * at // 3 : len(values) * (at + 1) // 3]) for at in range(3)]


def soak(cluster: Cluster, seconds: int) -> dict[tuple[str, str], list[float]]:
    side, seen = Side(cluster.servers), defaultdict(list)
    load = Load(side, {"retention.bytes": str(8 << 20)})
    with load.flowing():
        fill_history(side)
        began, report_at_s = time.monotonic(), 0.0
        for number in itertools.takewhile(lambda _: time.monotonic() < began + seconds, itertools.count()):
            visit(cluster, side, number)
            commit_texts(side, number)
            load.advance(1)
            if number % VISITS_A_SAMPLE:
                continue
            for server, what, size in sizes(cluster):
                seen[server, what].append(size)
            if (elapsed_s := time.monotonic() - began) >= report_at_s:
                memory = (f"{server}={seen[server, 'memory_mib'][-1]:.1f}" for server in cluster.running)
                print(
                    f"soak: minute {elapsed_s // 60:.0f}, {number + 1} visits, MiB:",
                    *memory,
                    flush=True,
                )
                report_at_s = elapsed_s + REPORT_EVERY_S
    return seen


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m lifetime.soak", description=__doc__)
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("minutes", type=int)
    given = parser.parse_args()
    if given.minutes < 1:
        parser.error("a soak takes at least a minute")
    folder, failed = Path(tempfile.mkdtemp(prefix="plimsoll-soak-")), 0
    print(f"soak: after a failure, the logs and the last lists of files stay in {folder}", flush=True)
    with three_machines(given.binary, folder) as cluster:
        seen = soak(cluster, given.minutes * 60)
    for (server, what), values in seen.items():
        first, middle, last = thirds(values)
        grows = last - middle > GROWTH_MAX[what]
        failed += grows
        print(f"  {server:13}{what:12}{first:8.1f}{middle:8.1f}{last:8.1f}{'  grows' * grows}")
    print(f"SOAK checks={len(seen)} failed={failed} seconds={given.minutes * 60}")
    if not failed:
        shutil.rmtree(folder)
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
