"""Numbered records in each kind of topic. None may be lost, doubled or reordered."""

import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Producer

from applications.observer import Reader
from cases import WAIT_S, expect, until
from side import Side
from testbed.cluster import Cluster

SMALL_SEGMENTS = {"segment.bytes": str(1 << 20), "segment.ms": "5000"}
KINDS = {
    "plain": {},
    "compacted": {"cleanup.policy": "compact", "max.compaction.lag.ms": "5000"},
    "transactional": {},
    "tiered": {"remote.storage.enable": "true", "local.retention.bytes": "65536"},
}
KEYS, CHUNK, PAUSE_S = 200, 20, 0.25


def three_machines(binary: Path, folder: Path) -> Cluster:
    (folder / "bucket").mkdir(parents=True)
    flags = ["--object-store", (folder / "bucket").as_uri()]
    return Cluster(binary, folder, 3, controllers=3, auto_create=False, rebalances=True, node_flags=flags)


class Stream:
    """One topic with a producer and a reader."""

    def __init__(self, side: Side, topic: str) -> None:
        self._side, self.topic = side, topic
        self.confirmed, self._next_read = 0, 0

    def run(self, ends: threading.Event) -> None:
        has_transactions = self.topic == "transactional"
        producer = self._side.transaction(self.topic) if has_transactions else self._side.producer()
        with self._side.reader(self.topic) as reader:
            self._next_read = 0
            while not ends.wait(PAUSE_S):
                if has_transactions:
                    self._send(producer, range(-CHUNK, 0))
                    producer.abort_transaction(WAIT_S)
                    producer.begin_transaction()
                self._send(producer, range(self.confirmed, self.confirmed + CHUNK))
                if has_transactions:
                    producer.commit_transaction(WAIT_S)
                    producer.begin_transaction()
                self.confirmed += CHUNK
                self._follow(reader)
            until(f"the end of {self.topic}", lambda: self._follow(reader) == self.confirmed)

    def _send(self, producer: Producer, numbers: range) -> None:
        errors = set()
        for number in numbers:
            producer.produce(
                self.topic,
                f"{number:1000}",
                str(number % KEYS),
                on_delivery=lambda error, _: errors.add(error and error.name()),
            )
        expect((self.topic, producer.flush(WAIT_S), errors), (self.topic, 0, {None}))

    def _follow(self, reader: Reader) -> int:
        for number in (int(record.value()) for record in reader.poll().records.pop(0, [])):
            if self.topic != "compacted" or number < self._next_read:
                expect((self.topic, number), (self.topic, self._next_read))
            self._next_read = number + 1
        return self._next_read

    def check_whole(self) -> None:
        """Reads the topic again from its start. It must have no limit."""
        numbers = [int(record.value()) for record in self._side.records(self.topic)[0]]
        if self.topic == "compacted":
            assert len(numbers) < self.confirmed, "nothing was cleaned"
            expect(numbers[-KEYS:], list(range(self.confirmed - KEYS, self.confirmed)))
        else:
            expect(numbers, list(range(self.confirmed)))


class Load:
    """A stream for each kind of topic."""

    def __init__(self, side: Side, limits: Mapping[str, str]) -> None:
        for topic, settings in KINDS.items():
            side.create(topic, 1, {**SMALL_SEGMENTS, **settings, **({} if topic == "compacted" else limits)})
        self.streams = [Stream(side, topic) for topic in KINDS]
        self._runs: list[Future[None]] = []

    @contextmanager
    def flowing(self) -> Iterator[None]:
        ends = threading.Event()
        with ThreadPoolExecutor(len(self.streams)) as pool:
            self._runs = [pool.submit(stream.run, ends) for stream in self.streams]
            try:
                yield
            finally:
                ends.set()
        self._raise_failures()

    def advance(self, records: int = 2 * CHUNK) -> None:
        """Waits until each topic has taken this many further records."""
        wanted = {stream: stream.confirmed + records for stream in self.streams}

        def has_advanced() -> bool:
            time.sleep(PAUSE_S)
            self._raise_failures()
            return all(stream.confirmed >= count for stream, count in wanted.items())

        until("further records in each topic", has_advanced)

    def _raise_failures(self) -> None:
        for run in self._runs:
            if run.done():
                run.result()
