"""The applications and their cases by name."""

import contextlib
import shutil
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from client import Missing
from testbed.cluster import LOADED_NODE_BYTES, Cluster

from .compaction import DISK_BYTES, lost_state
from .connect import connect, offset_reset
from .exactly_once import EXACTLY_ONCE_FAULTS, disks_full_for_20_s, flink_exactly_once, streams_exactly_once
from .faults import FAULTS, Fault, own_disks
from .members import java_members, kafkajs_members
from .mirror import moving_from_kafka
from .observer import Observer
from .streams import streams
from .trial import PARTITIONS, TOPIC, Place, Start, Trial

Case = Callable[[Place], None]


def run_trial(start: Start, fault: Fault, place: Place) -> None:
    place.observer.create(TOPIC, PARTITIONS)
    with start(place) as application:
        trial = Trial(place, application)
        with trial.feeding():
            trial.goes_on("before the fault")
            fault(trial)
            trial.goes_on("after the fault")
        trial.has_done(trial.count, "at the end")
        application.check(trial)


def trials(start: Start, *more: Fault) -> dict[str, Case]:
    return {fault.__name__: partial(run_trial, start, fault) for fault in (*FAULTS, *more)}


def exact_trials(start: Start) -> dict[str, Case]:
    return {fault.__name__: partial(run_trial, start, fault) for fault in EXACTLY_ONCE_FAULTS}


AT_LEAST_ONCE: dict[str, dict[str, Case]] = {
    "java-classic": trials(partial(java_members, protocol="classic")),
    "java-consumer": trials(partial(java_members, protocol="consumer")),
    "java-acks-1": trials(partial(java_members, protocol="classic", acks="1")),
    "kafkajs": trials(kafkajs_members),
    "streams": trials(streams) | {lost_state.__name__: lost_state},
    "connect": trials(connect, offset_reset),
    "mirror-maker": {moving_from_kafka.__name__: moving_from_kafka},
}
EXACTLY_ONCE = {
    "streams-exactly-once": exact_trials(streams_exactly_once),
    "flink": exact_trials(partial(flink_exactly_once, naming="INCREMENTING")),
    "flink-pooling": exact_trials(partial(flink_exactly_once, naming="POOLING")),
}
APPLICATIONS = AT_LEAST_ONCE | EXACTLY_ONCE


def run_application(name: str, binary: Path, builds: Path, folder: Path, only: Sequence[str]) -> Counter[str]:
    """Runs each case on a new cluster, and prints a line for it."""
    outcomes: Counter[str] = Counter()
    folder.mkdir()
    for title, case in APPLICATIONS[name].items():
        if only and title not in only:
            continue
        began, outcome, why = time.monotonic(), "passed", ""
        try:
            has_own_disks = title == disks_full_for_20_s.__name__
            size = DISK_BYTES if case is lost_state else LOADED_NODE_BYTES
            limit = None if has_own_disks else size
            cluster = Cluster(
                binary, folder / title, nodes=3, auto_create=False, byte_limit=limit, rebalances=True
            )
            disks = own_disks(cluster) if has_own_disks else contextlib.nullcontext()
            with disks, cluster:
                case(Place(cluster, Observer(cluster.servers), builds, cluster.folder))
            # The nodes have allocated some hundred megabytes.
            shutil.rmtree(cluster.folder)
        except Missing:
            raise
        except Exception as error:
            outcome, why = "failed", f"{type(error).__name__}: {error}"
        outcomes[outcome] += 1
        print(f"{outcome:8}{time.monotonic() - began:6.1f} s  {name} {title}  {why}".rstrip(), flush=True)
    return outcomes
