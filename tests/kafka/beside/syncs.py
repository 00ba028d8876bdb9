"""The price of the default flush policy on one node, also on a slow disk. `scripts/bench syncs` starts it."""

import argparse
import os
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from figures import figure, ratios
from testbed.cluster import Cluster

from .servers import Clients, Result, Servers, of_plimsoll
from .speed import ALL, until_quiet

WORKLOADS = ("1_partition", "12_partitions", "500_partitions", "paced_1_partition")
POLICIES = ("auto", "os")
SLOW_SYNC_US = 10_000
# The goal for the rate with syncs, divided by the rate without.
SHARE_MIN = 0.7


class SlowSyncs(Cluster):
    def wrapper(self, name: str) -> Sequence[str]:
        if not name.startswith("spu"):
            return ()
        calls = "fsync,fdatasync"
        delayed = (f"--trace={calls}", f"--inject={calls}:delay_enter={SLOW_SYNC_US}")
        return ("strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output=/dev/null", *delayed)


def turn(cluster: Cluster, servers: Servers, name: str, policy: str) -> Result:
    workload, topic = ALL[name], f"{name}-{time.time_ns()}"
    cluster.plimsoll("topic", "defaults", "set", "--flush", policy)
    servers.create(topic, workload.partitions, 1)
    os.sync()
    result = servers.load(workload.mode, topic=topic, seconds=3, **workload.flags)
    servers.load("delete", topic=topic)
    until_quiet(servers)
    return result


def measure(cluster: Cluster, servers: Servers, disk: str, rounds: int) -> None:
    for name in WORKLOADS:
        turns = [[turn(cluster, servers, name, policy) for policy in POLICIES] for _ in range(rounds)]
        key = "p50_us" if ALL[name].mode == "latency" else "mib_s"
        synced, unsynced = ([both[side][key] for both in turns] for side in (0, 1))
        goal = SHARE_MIN if (disk, key) == ("plain", "mib_s") else None
        figure(f"{disk}_{name}_{key}", synced)
        figure(f"{disk}_{name}_{key}_to_os", ratios(synced, unsynced), at_least=goal)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m beside.syncs", description=__doc__)
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("builds", type=Path, help="folder for the client")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    for disk, kind in (("plain", Cluster), ("slow", SlowSyncs)):
        with (
            tempfile.TemporaryDirectory(prefix="plimsoll-syncs-") as folder,
            kind(given.binary, Path(folder), 1, auto_create=False, byte_limit=None) as cluster,
        ):
            measure(cluster, of_plimsoll(Clients(given.builds), cluster), disk, given.rounds)


main()
