"""Kafka Streams with its default guarantee, at least once."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

from .downloads import java
from .observer import Reader
from .program import Program, running
from .trial import Place, Trial, expect_same

GROUP, OUTPUT = "counter", "counts"
DIGITS = 10


@dataclass
class Streams:
    """See `Counts.java`."""

    program: Program
    output: Reader
    group: str = GROUP

    def until_running(self, before: int = 0) -> None:
        """Waits for a state RUNNING that comes after this number of states."""
        self.program.until("the start", lambda: ["state", "RUNNING"] in self.program.events("state")[before:])

    def put(self, number: int) -> None:
        self.program.tell(str(number))

    def counts(self) -> list[list[int]]:
        return [list(map(int, record.value().split())) for record in self.output.poll().records[0]]

    def results(self) -> list[int]:
        return [number for number, _ in self.counts()]

    def check(self, trial: Trial) -> None:
        """No task fails, so no number counts twice. A new instance counts on from the changelog."""
        before = len(self.program.events("state"))
        self.program.tell("")
        self.until_running(before)
        for _ in range(DIGITS):
            trial.put()
        trial.has_done(trial.count, "of the new instance")
        expect_same("numbers in the output", self.results(), range(trial.count))
        found = [(number % DIGITS, count) for number, count in self.counts()]
        expect_same("digits with counts", found, [(n % DIGITS, n // DIGITS + 1) for n in range(trial.count)])


@contextlib.contextmanager
def streams(place: Place, state_bytes: int = 0) -> Iterator[Streams]:
    """With `state_bytes`, each count takes this much, in a store on the disk."""
    place.observer.create(OUTPUT, 1)
    command = [*java(place.builds), f"-Dstate.bytes={state_bytes}", "Counts"]
    command += [place.cluster.servers, GROUP, str(place.folder / "state")]
    with running(command, place.folder) as program, place.observer.reader(OUTPUT) as output:
        application = Streams(program, output)
        application.until_running()
        yield application
