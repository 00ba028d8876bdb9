"""Feeds an application with numbers, and waits for its progress."""

import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from testbed.cluster import Cluster

from .observer import Observer
from .program import Program

# The programs have this name, too.
TOPIC = "numbers"
PARTITIONS = 6
NUMBERS_PER_S = 40


class Application(Protocol):
    """A running program that writes numbers to `TOPIC`, and reads them in a group."""

    group: str
    program: Program

    def put(self, number: int) -> None:
        """Gives it the next number."""

    def results(self) -> list[int]:
        """Returns the numbers that have come out so far, with duplicates."""

    def check(self, trial: "Trial") -> None:
        """Checks the exact result. All numbers have come out, and no more go in."""


@dataclass(frozen=True)
class Place:
    """The surroundings of one run."""

    cluster: Cluster
    observer: Observer
    builds: Path
    folder: Path


Start = Callable[[Place], contextlib.AbstractContextManager[Application]]


class Trial:
    """One application on a cluster of its own."""

    def __init__(self, place: Place, application: Application) -> None:
        self.cluster, self.observer, self.application = place.cluster, place.observer, application
        # The numbers below this one have gone in.
        self.count = 0

    def put(self) -> None:
        self.application.put(self.count)
        self.count += 1

    @contextlib.contextmanager
    def feeding(self) -> Iterator[None]:
        """Keeps numbers going in, so that faults meet requests in flight."""
        stop = threading.Event()

        def feed() -> None:
            while not stop.wait(1 / NUMBERS_PER_S):
                self.put()

        feeder = threading.Thread(target=feed)
        feeder.start()
        try:
            yield
        finally:
            stop.set()
            feeder.join()

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        self.application.program.until(what, holds)

    def goes_on(self, when: str) -> None:
        """Waits until numbers that go in from now on have come out and are committed."""
        self.has_done(self.count + NUMBERS_PER_S // 2, when)

    def has_done(self, count: int, when: str) -> None:
        """Waits until the numbers below `count` have come out and are committed."""
        self.until(f"the results {when}", lambda: set(self.application.results()).issuperset(range(count)))
        self.until(f"a commit {when}", lambda: self.committed() >= count)

    def committed(self) -> int:
        offsets = self.observer.committed(self.application.group)
        return sum(offset for (topic, _), offset in offsets.items() if topic == TOPIC)

    def coordinator(self) -> int:
        """Returns the id of the node that coordinates the group of the application."""
        node = self.observer.coordinator(self.application.group)
        assert node, "the group has no coordinator"
        return int(node["node_id"])

    def stored(self) -> dict[tuple[int, int], int]:
        """Returns the number at each partition and offset of the topic."""
        partitions = self.observer.records(TOPIC).values()
        return {(one.partition(), one.offset()): int(one.value()) for each in partitions for one in each}


def expect_same(what: str, found: Iterable[object], wanted: Iterable[object]) -> None:
    """Compares in any order, and names the first things that are missing or too many."""
    have, want = Counter(found), Counter(wanted)
    if have != want:
        missing, more = list((want - have).elements()), list((have - want).elements())
        raise AssertionError(f"{what}: {len(missing)} missing {missing[:5]}, {len(more)} too many {more[:5]}")
