"""Things that happen to a cluster while an application runs."""

import contextlib
import json
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from cases import expect
from testbed import disks
from testbed.cluster import Cluster

from .trial import NUMBERS_PER_S, Trial

# All disks stay full until this many numbers wait.
WAITING = 3 * NUMBERS_PER_S


def rolling_restart(trial: Trial) -> None:
    """Each storage node gets SIGTERM and starts again, as docs/upgrading.md says."""
    for spu in nodes(trial):
        trial.cluster.stop(f"spu-{spu}")
        trial.goes_on(f"while node {spu} is down")
        start_again(trial, spu)


def full_disks(trial: Trial) -> None:
    """The disk of the group's coordinator is full, then all disks are, and then all have room again."""
    first = trial.coordinator()
    fill(trial, [first])
    trial.goes_on(f"while the disk of node {first} is full")
    fill(trial, [spu for spu in nodes(trial) if spu != first])
    # The next number may already be on its way.
    refused = trial.count + 1
    trial.until("more input", lambda: trial.count >= refused + WAITING)
    expect([number for number in trial.application.results() if number >= refused], [])
    make_room(trial)


def nodes(trial: Trial) -> range:
    return range(1, len(trial.cluster.kafka) + 1)


def start_again(trial: Trial, spu: int) -> None:
    """Starts a node, and waits until the next one may stop."""
    trial.cluster.start_node(spu - 1)
    trial.cluster.wait_until_online()
    trial.cluster.plimsoll("cluster", "upgrade", "--check", "--wait", "50s")


@contextlib.contextmanager
def own_disks(cluster: Cluster, mib: int = 768) -> Iterator[None]:
    """Gives each node a small filesystem, if this process may mount one."""
    with contextlib.ExitStack() as mounts:
        for spu in range(1, len(cluster.kafka) + 1):
            with contextlib.suppress(disks.MountError):
                mounts.enter_context(disks.small_disk(cluster.folder / f"spu-{spu}", mib))
        yield


def disk_of(trial: Trial, spu: int) -> Path:
    return trial.cluster.folder / f"spu-{spu}"


def fill_for_real(trial: Trial) -> None:
    """Takes the last byte of each filesystem of `own_disks`. Without them, it begins a drill."""
    if not all(disk_of(trial, spu).is_mount() for spu in nodes(trial)):
        print("note: no filesystem could be mounted, so the disks are full by a drill", flush=True)
        fill(trial, list(nodes(trial)))
        return
    for spu in nodes(trial):
        disks.fill(disk_of(trial, spu))
    for spu in nodes(trial):
        is_full = partial(are_full, trial, [spu])
        trial.until(f"a full disk on node {spu}", partial(disks.fill_and_ask, disk_of(trial, spu), is_full))


def make_room(trial: Trial) -> None:
    for spu in nodes(trial):
        if disks.is_filled(disk_of(trial, spu)):
            disks.give_back(disk_of(trial, spu))
        else:
            trial.cluster.plimsoll("disk", "drill", "--spu", str(spu), "--end")


def fill(trial: Trial, spus: list[int]) -> None:
    for spu in spus:
        trial.cluster.plimsoll("disk", "drill", "--spu", str(spu), "--ttl", "10min")
    trial.until(f"full disks on {spus}", lambda: are_full(trial, spus))


def are_full(trial: Trial, spus: list[int]) -> bool:
    volumes = json.loads(trial.cluster.plimsoll("disk", "-o", "json"))["volumes"]
    return {volume["spu"] for volume in volumes if volume["level"] == "read-only"} >= set(spus)


Fault = Callable[[Trial], None]
FAULTS: tuple[Fault, ...] = (rolling_restart, full_disks)
