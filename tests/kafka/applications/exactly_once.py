"""Kafka Streams with `exactly_once_v2`, and Flink with its exactly-once sink.

Both count numbers by their last digit.
"""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from confluent_kafka import Producer

from .downloads import flink, java
from .faults import Fault, fill_for_real, make_room, nodes, start_again
from .observer import Reader
from .program import running
from .streams import DIGITS, GROUP, OUTPUT
from .trial import TOPIC, Place, Trial, expect_same

FULL_S = 20


class Counter:
    """An application that may be killed. So its input comes from this process."""

    group = GROUP

    def __init__(self, place: Place, command: Callable[[], list[str]], output: Reader) -> None:
        self.command, self.output = command, output
        self.folders = (place.folder / f"run-{number}" for number in itertools.count(1))
        self.input = Producer(place.observer.settings | {"enable.idempotence": True})
        self.process = contextlib.ExitStack()
        self.start()

    def start(self) -> None:
        folder = next(self.folders)
        folder.mkdir()
        self.program = self.process.enter_context(running(self.command(), folder))

    def kill(self) -> None:
        self.process.close()

    def put(self, number: int) -> None:
        self.input.produce(TOPIC, str(number), str(number))
        self.input.poll(0)

    def counts(self) -> list[list[int]]:
        """Returns the committed outputs."""
        partitions = self.output.poll().records.values()
        return [list(map(int, record.value().split())) for records in partitions for record in records]

    def results(self) -> list[int]:
        return [number for number, _ in self.counts()]

    def check(self, trial: Trial) -> None:
        """Each number came out once and was counted once, for the running reader and for a new one."""
        later = itertools.chain(*trial.observer.records(OUTPUT).values())
        for counts in self.counts(), [list(map(int, record.value().split())) for record in later]:
            expect_same("numbers in the output", [number for number, _ in counts], range(trial.count))
            wanted = [(number % DIGITS, number // DIGITS + 1) for number in range(trial.count)]
            expect_same("digits with counts", [(number % DIGITS, count) for number, count in counts], wanted)


@contextlib.contextmanager
def counter(place: Place, command: Callable[[], list[str]]) -> Iterator[Counter]:
    place.observer.create(OUTPUT, 3)
    with place.observer.reader(OUTPUT) as output:
        application = Counter(place, command, output)
        with application.process:
            yield application


def streams_exactly_once(place: Place) -> contextlib.AbstractContextManager[Counter]:
    arguments = [place.cluster.servers, GROUP, str(place.folder / "state"), "exactly_once_v2"]
    return counter(place, lambda: [*java(place.builds), "Counts", *arguments])


def flink_exactly_once(place: Place, naming: str) -> contextlib.AbstractContextManager[Counter]:
    """With the naming POOLING, Flink lists its open transactions. With INCREMENTING, it tries their ids."""
    checkpoints = place.folder / "checkpoints"
    arguments = [place.cluster.servers, GROUP, str(checkpoints), naming]
    return counter(place, lambda: [*flink(place.builds), "FlinkCounts", *arguments, *newest(checkpoints)])


def newest(checkpoints: Path) -> list[str]:
    """Returns the newest complete checkpoint, if there is one."""
    complete = [found.parent for found in checkpoints.glob("*/chk-*/_metadata")]
    return [str(found) for found in sorted(complete, key=lambda path: int(path.name[len("chk-") :]))[-1:]]


def killed_nodes(trial: Trial) -> None:
    """Each storage node gets SIGKILL in turn, so every coordinator and every leader dies once."""
    for spu in nodes(trial):
        trial.cluster.kill(f"spu-{spu}")
        trial.goes_on(f"while node {spu} is dead")
        start_again(trial, spu)


def killed_application(trial: Trial) -> None:
    """The application gets SIGKILL twice. Before its second start, all nodes restart."""
    application = trial.application
    assert isinstance(application, Counter)
    application.kill()
    application.start()
    trial.goes_on("after the first kill")
    application.kill()
    trial.cluster.restart_nodes()
    application.start()


def disks_full_for_20_s(trial: Trial) -> None:
    """Every disk fills. This is longer than the time-out of a transaction in Kafka Streams."""
    fill_for_real(trial)
    ends = time.monotonic() + FULL_S
    trial.until(f"{FULL_S} s on full disks", lambda: time.monotonic() > ends)
    make_room(trial)


EXACTLY_ONCE_FAULTS: tuple[Fault, ...] = (killed_nodes, killed_application, disks_full_for_20_s)
