"""What runs beside the streams during an upgrade: a worker of a queue, a mirror and the back-up."""

import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from confluent_kafka import ShareConsumer

from cases import WAIT_S, expect, until
from side import Side, shown
from testbed.cluster import STOP_MAX_S, Cluster

from .load import PAUSE_S, Stream


class Worker:
    """Takes the records of a stream as jobs. A job may come twice, but none may be skipped."""

    GROUP = "workers"

    def __init__(self, cluster: Cluster, stream: Stream) -> None:
        cluster.plimsoll("group", "set", self.GROUP, "share.auto.offset.reset=earliest")
        self._settings = Side(cluster.servers).settings | {"group.id": self.GROUP}
        self._stream = stream
        self._done: set[int] = set()

    @contextmanager
    def working(self) -> Iterator[None]:
        ends = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            run = pool.submit(self._work, ends)
            try:
                yield
            finally:
                ends.set()
        run.result()

    def _work(self, ends: threading.Event) -> None:
        with closing(ShareConsumer(self._settings)) as worker:

            def has_all() -> bool:
                self._done.update(int(record.value()) for record in worker.poll(PAUSE_S))
                return self._done == set(range(self._stream.confirmed))

            worker.subscribe([self._stream.topic])
            while not ends.is_set():
                has_all()
            until("the last job", has_all)
            worker.commit_sync(WAIT_S)


class Mirror:
    """Copies a stream from another cluster."""

    def __init__(self, target: Cluster, source: Cluster, stream: Stream) -> None:
        self._target, self._source, self._stream = target, source, stream

    @contextmanager
    def copying(self) -> Iterator[None]:
        """Runs the build that the target has now, while that is replaced."""
        command = [
            str(self._target.binary),
            "mirror",
            "run",
            "--from",
            self._source.servers,
            "--without-acls",
        ]
        with (self._target.folder / "mirror.log").open("ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, env=self._target.environment)
        try:
            yield
            self._await_copy()
            expect(process.poll(), None)
        finally:
            process.terminate()
            process.wait(STOP_MAX_S)

    def _await_copy(self) -> None:
        side, topic = Side(self._target.servers), self._stream.topic
        until("the copy", lambda: side.ends(topic)[1] == self._stream.confirmed)
        expect(side.contents(topic), Side(self._source.servers).contents(topic))


def await_backup(cluster: Cluster) -> None:
    """Waits until the back-up has everything from before this call."""
    now_ms = time.time() * 1000

    def is_complete() -> bool:
        time.sleep(PAUSE_S)
        return bool(shown(cluster, "cluster", "object-store")["backup_complete_ms"] >= now_ms)

    until("a newer back-up", is_complete)
