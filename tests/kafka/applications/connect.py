"""Kafka Connect in distributed mode. A source reads a file into the topic, and a sink writes another."""

import contextlib
import http.client
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cases import expect
from testbed.ports import free_ports

from .downloads import connect_class
from .faults import start_again
from .program import Program, running, whole_lines, write_properties
from .trial import TOPIC, Place, Trial, expect_same

CONNECTORS = ("source", "sink")
# A stopped task leaves its group a moment later. This limit is far below its session time-out of 45 s.
LEAVE_MAX_S = 5


class Connect:
    """One worker."""

    group = "connect-sink"

    def __init__(self, program: Program, port: int, folder: Path) -> None:
        self.program, self.port = program, port
        self.input, self.output = folder / "input.txt", folder / "output.txt"
        # Numbers that the sink was told to write once more.
        self.repeated: list[int] = []

    def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Calls the REST interface. The status is 0 while the worker does not listen."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=100)) as worker:
            try:
                text = None if body is None else json.dumps(body)
                worker.request(method, path, text, {"Content-Type": "application/json"})
            except ConnectionRefusedError:
                return 0, None
            answer = worker.getresponse()
            content = answer.read()
            return answer.status, json.loads(content) if content.startswith(b"{") else content

    def order(self, method: str, path: str, body: object = None) -> None:
        status, answer = self.ask(method, path, body)
        if status // 100 != 2:
            raise AssertionError(f"{method} {path}: {status} {answer}")

    def states(self, connector: str) -> list[str]:
        """Returns the state of a connector, and those of its tasks."""
        status, found = self.ask("GET", f"/connectors/{connector}/status")
        return [part["state"] for part in (found["connector"], *found["tasks"])] if status == 200 else []

    def until_running(self, connector: str) -> None:
        self.program.until(f"a running {connector}", lambda: self.states(connector) == ["RUNNING"] * 2)

    def add_connectors(self) -> None:
        self.input.touch()
        self.program.until("the start", lambda: self.ask("GET", "/health")[0] == 200)
        source = {"connector.class": "FileStreamSource", "file": str(self.input), "topic": TOPIC}
        sink = {"connector.class": "FileStreamSink", "file": str(self.output), "topics": TOPIC}
        for name, settings in zip(CONNECTORS, (source, sink), strict=True):
            self.order("PUT", f"/connectors/{name}/config", settings)
            self.until_running(name)

    def put(self, number: int) -> None:
        with self.input.open("a") as file:
            file.write(f"{number}\n")

    def results(self) -> list[int]:
        return [int(line) for line in whole_lines(self.output)]

    def source_position(self) -> int | None:
        status, found = self.ask("GET", "/connectors/source/offsets")
        return found["offsets"][0]["offset"]["position"] if status == 200 and found["offsets"] else None

    def check(self, trial: Trial) -> None:
        """No task starts again by itself, so no number is written twice."""
        trial.until(
            "the last offset of the source", lambda: self.source_position() == self.input.stat().st_size
        )
        lines = trial.count + len(self.repeated)
        trial.until("the last line of the sink", lambda: len(self.results()) >= lines)
        expect([self.states(name) for name in CONNECTORS], [["RUNNING"] * 2] * 2)
        expect_same("numbers in the topic", trial.stored().values(), range(trial.count))
        expect_same("lines of the sink", self.results(), [*range(trial.count), *self.repeated])

    def stop_sink(self) -> None:
        self.order("PUT", "/connectors/sink/stop")
        self.program.until("the stop of the sink", lambda: self.states("sink") == ["STOPPED"])

    def repeat_sink(self) -> None:
        """Resets the offsets of the stopped sink, which then writes everything once more."""
        answers = []

        def is_reset() -> bool:
            answers.append(self.ask("DELETE", "/connectors/sink/offsets"))
            return answers[-1][0] == 200

        try:
            self.program.until("the reset of the offsets", is_reset, LEAVE_MAX_S)
        except AssertionError as error:
            raise AssertionError(f"{error}: {answers[-1:]}") from None
        self.repeated = self.results()
        expect_same("lines of the stopped sink", self.repeated, set(self.repeated))
        self.order("PUT", "/connectors/sink/resume")


def offset_reset(trial: Trial) -> None:
    """The coordinator of the sink moves. The sink is stopped at once, and its offsets are reset."""
    worker = trial.application
    assert isinstance(worker, Connect)
    spu = trial.coordinator()
    trial.cluster.stop(f"spu-{spu}")
    trial.goes_on("with the new coordinator")
    worker.stop_sink()
    worker.repeat_sink()
    start_again(trial, spu)


@contextlib.contextmanager
def connect(place: Place) -> Iterator[Connect]:
    [port] = free_ports(1)
    settings = {
        "bootstrap.servers": place.cluster.servers,
        "group.id": "workers",
        "listeners": f"http://127.0.0.1:{port}",
        **{f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")},
        **{f"{kind}.storage.partitions": 2 for kind in ("offset", "status")},
        **{
            f"{part}.converter": "org.apache.kafka.connect.storage.StringConverter"
            for part in ("key", "value")
        },
        "offset.flush.interval.ms": 500,
        # Connect turns it off, and then a retry may store a record twice.
        "producer.enable.idempotence": "true",
        # The default searches all classes for plugins, which takes long.
        "plugin.discovery": "service_load",
    }
    file = write_properties(place.folder / "worker.properties", settings)
    command = [*connect_class(place.builds, "cli.ConnectDistributed"), file]
    with running(command, place.folder) as program:
        worker = Connect(program, port, place.folder)
        worker.add_connectors()
        yield worker
