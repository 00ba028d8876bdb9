"""Another program fills the disks of all three nodes for 20 s, while a client writes and reads."""

import contextlib
import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from client import Missing
from figures import figure
from testbed.cluster import Cluster
from testbed.disks import MountError, fill, give_back, small_disk

from .servers import CLIENT_MAX_S, Clients, Result, Servers, of_kafka, of_plimsoll

NODES = 3
BEFORE_S, FULL_S, AFTER_S = 8, 20, 27
RECORDS_PER_S = 500


@contextlib.contextmanager
def small_disks(folder: Path, name: str) -> Iterator[list[Path]]:
    """Mounts 256 MiB at the data directory of each node."""
    disks = [folder / f"{name}-{node}" for node in range(1, NODES + 1)]
    with contextlib.ExitStack() as stack:
        for disk in disks:
            try:
                stack.enter_context(small_disk(disk, 256))
            except MountError as why:
                raise Missing(str(why)) from why
        yield disks


def drill(servers: Servers, disks: Sequence[Path]) -> Result:
    servers.create("drill", 6, NODES)
    command = servers.command("drill", topic="drill", seconds=BEFORE_S + FULL_S + AFTER_S, rate=RECORDS_PER_S)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        time.sleep(BEFORE_S)
        for disk in disks:
            fill(disk)
        time.sleep(FULL_S)
        for disk in disks:
            give_back(disk)
        counts: Result = json.loads(client.communicate(timeout=CLIENT_MAX_S)[0])
    return counts | {"servers_ended": sum(process.poll() is not None for process in servers.processes)}


def measure(binary: Path, builds: Path, folder: Path) -> None:
    clients = Clients(builds)
    with (
        small_disks(folder / "plimsoll", "spu") as disks,
        Cluster(
            binary, folder / "plimsoll", NODES, auto_create=False, byte_limit=None, rebalances=True
        ) as cluster,
    ):
        ours = drill(of_plimsoll(clients, cluster), disks)
    with (
        small_disks(folder / "kafka", "data") as disks,
        of_kafka(clients, builds, folder / "kafka", NODES) as (kafka, _),
    ):
        theirs = drill(kafka, disks)
    for key, value in ours.items():
        figure(f"drill_{key}", [value])
        figure(f"drill_kafka_{key}", [theirs[key]])
    if ours["acked"] != ours["sent"] or ours["acked_unread"] or ours["doubled"] or ours["servers_ended"]:
        raise RuntimeError(f"Plimsoll did not pass through the full disks: {ours}")
