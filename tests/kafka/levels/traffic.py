"""Offers numbered records to a client at a steady rate, and notes when each is acknowledged and read."""

import contextlib
import math
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from applications.program import Program, running
from testbed.cluster import Cluster

from .clients import Client

# Four clients together write just under 1 MB a second. With more and smaller records, three nodes of a
# debug build would use up two cores.
RECORDS_PER_S = 25
VALUE_BYTES = 9600
# The resolution of all measured times.
TICK_S = 0.02


@dataclass(frozen=True)
class Reading:
    number: int
    partition: int
    offset: int


@dataclass(frozen=True)
class Notice:
    """An error, with the time at which the client printed it."""

    at: float
    text: str


class GrowingFile:
    """A file to which a program appends lines."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._position = 0

    def new_lines(self) -> list[str]:
        if self._path.stat().st_size == self._position:
            return []
        with self._path.open("rb") as file:
            file.seek(self._position)
            whole, line_end, _unfinished = file.read().rpartition(b"\n")
        self._position += len(whole) + len(line_end)
        return whole.decode(errors="replace").splitlines()


class Traffic:
    """The writer and the reader of one client. Times are those of `time.monotonic`.

    Record n is due n / RECORDS_PER_S seconds after the start, and its delay counts from then. So a writer
    that blocks its input can't hide the wait.
    """

    def __init__(self, client: Client, writer: Program, reader: Program) -> None:
        self.client = client
        self.writer = writer
        self.reader = reader
        self.offered_count = 0
        self.readings: list[Reading] = []
        self.acknowledged_at: dict[int, float] = {}
        self.read_at: dict[int, float] = {}
        # The errors that reached the application, and those after which the client tried again.
        self.errors: list[Notice] = []
        self.retries: list[Notice] = []
        self._began = time.monotonic()
        self._input_ends = threading.Event()
        self._outputs = [GrowingFile(writer.output), GrowingFile(reader.output)]
        self._writer_log = GrowingFile(writer.output.with_suffix(".log"))

    def due_at(self, number: int) -> float:
        return self._began + number / RECORDS_PER_S

    def due_between(self, began: float, ended: float) -> range:
        first, end = (math.ceil((at - self._began) * RECORDS_PER_S) for at in (began, ended))
        return range(max(first, 0), end)

    def arrived_at(self, number: int) -> float:
        """Returns the time when the record was both acknowledged and read, or infinity."""
        read_at = self.read_at.get(number, math.inf)
        if not self.client.prints_acknowledgements:
            return read_at
        return max(read_at, self.acknowledged_at.get(number, math.inf))

    def has_delivered(self, due_before: float) -> bool:
        numbers = self.due_between(self._began, due_before)
        return all(self.arrived_at(number) < math.inf for number in reversed(numbers))

    def end_input(self) -> None:
        self._input_ends.set()

    def has_ended(self) -> bool:
        """True once the writer has exited, and all its records have arrived."""
        has_exited = self.writer.process.poll() is not None
        return has_exited and all(self.arrived_at(number) < math.inf for number in range(self.offered_count))

    def feed(self) -> None:
        """Offers records until `end_input`."""
        value = "x" * VALUE_BYTES
        while not self._input_ends.wait(max(self.due_at(self.offered_count) - time.monotonic(), 0)):
            self.writer.tell(f"{self.offered_count}:{value}")
            self.offered_count += 1
        assert self.writer.process.stdin
        self.writer.process.stdin.close()

    def take_notes(self) -> None:
        lines = [line for output in self._outputs for line in output.new_lines()]
        now = time.monotonic()
        for line in lines:
            match line.split():
                case ["acknowledged", number]:
                    self.acknowledged_at[int(number)] = now
                case ["read", number, partition, offset]:
                    self.readings.append(Reading(int(number), int(partition), int(offset)))
                    self.read_at.setdefault(int(number), now)
                case _:
                    self.errors.append(Notice(now, line.removeprefix("error ")))
        for line in self._writer_log.new_lines():
            if found := self.client.retried.search(line):
                self.retries.append(Notice(now, found[1]))


def started(
    cluster: Cluster, name: str, command: Sequence[str]
) -> contextlib.AbstractContextManager[Program]:
    return running(command, cluster.folder / name, PLIMSOLL_CONTROLLER=",".join(cluster.controllers))


def new_reader(cluster: Cluster, client: Client, role: str) -> contextlib.AbstractContextManager[Program]:
    name = f"{client.name}-{role}"
    return started(cluster, name, client.reader(name))


@contextlib.contextmanager
def flowing(cluster: Cluster, client: Client) -> Iterator[Traffic]:
    """Runs the writer and the reader of a client, and the threads that serve them."""
    ends = threading.Event()

    def follow() -> None:
        while not ends.wait(TICK_S):
            traffic.take_notes()
        traffic.take_notes()

    with (
        started(cluster, f"{client.name}-writer", client.writer) as writer,
        new_reader(cluster, client, "reader") as reader,
    ):
        traffic = Traffic(client, writer, reader)
        threads = [threading.Thread(target=job, daemon=True) for job in (traffic.feed, follow)]
        for thread in threads:
            thread.start()
        try:
            yield traffic
        finally:
            traffic.end_input()
            # This frees a feeder that waits at a full pipe.
            writer.process.kill()
            ends.set()
            for thread in threads:
                thread.join()
