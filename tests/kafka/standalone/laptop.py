"""A home folder in which a person starts servers and types commands."""

import contextlib
import json
import os
import select
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NoReturn

from confluent_kafka import Producer

from client import Unsupported

ROOT = Path(__file__).resolve().parents[3]
PATIENCE_S = 60


def until(what: str, holds: Callable[[], object]) -> None:
    ends = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < ends, f"not in time: {what}"
        time.sleep(0.05)


def write_with_kafka(address: str, topic: str, value: bytes) -> None:
    errors = []
    producer = Producer({"bootstrap.servers": address})
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(PATIENCE_S)
    assert errors == [None], errors


class Server:
    """A process that prints its addresses as JSON."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self.process = process
        self.log = log
        self.at: dict[str, Any] = {}

    def has_greeted(self, wait_s: float = 0) -> bool:
        assert self.process.stdout
        return bool(select.select([self.process.stdout], [], [], wait_s)[0])

    def ready(self) -> "Server":
        assert self.process.stdout
        line = self.process.stdout.readline() if self.has_greeted(PATIENCE_S) else b""
        assert line, self.log.read_text()
        self.at = json.loads(line)
        return self

    def logged(self, words: str) -> list[str]:
        return [line for line in self.log.read_text().splitlines() if words in line]

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(PATIENCE_S) == 0, self.log.read_text()


class Laptop:
    def __init__(self, binary: Path, home: Path, ends: contextlib.ExitStack) -> None:
        home.mkdir(parents=True)
        self.binary = binary
        self.home = home
        self.ends = ends
        self.environment = {"HOME": str(home), "PATH": f"{binary.parent}:{os.defpath}"}
        # However full the machine's own disk is.
        self.environment["PLIMSOLL_BYTE_LIMIT"] = "256MiB"
        # The command that starts each server, if it does not start directly.
        self.wrapper: list[str] = []
        self._started = 0

    def start(self, *flags: str | Path, environment: Mapping[str, str] | None = None) -> Server:
        return self.run("standalone", "-o", "json", *flags, environment=environment)

    def run(self, *words: str | Path, environment: Mapping[str, str] | None = None) -> Server:
        self._started += 1
        log = self.home / f"server-{self._started}.log"
        with log.open("w") as errors:
            process = subprocess.Popen(
                [*self.wrapper, self.binary, *words],
                cwd=self.home,
                env={**self.environment, **(environment or {})},
                stdout=subprocess.PIPE,
                stderr=errors,
            )
        self.ends.enter_context(process)
        self.ends.callback(process.kill)
        return Server(process, log)

    def serve(self, data: str | Path, *flags: str) -> Server:
        return self.start("--free-ports", "--data-dir", data, *flags).ready()

    def type(
        self, line: str, server: Server | None = None, text: str = "", code: int | None = 0
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command. `code` is the exit code that it must have."""
        controller = {"PLIMSOLL_CONTROLLER": server.at["controller"]} if server else {}
        done = subprocess.run(
            [self.binary, *line.split()],
            cwd=self.home,
            env={**self.environment, **controller},
            input=text,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_S,
        )
        assert code in (None, done.returncode), f"{line}: {done.returncode}: {done.stdout}{done.stderr}"
        return done

    def partitions(self, server: Server) -> dict[str, int]:
        topics = json.loads(self.type("topic list -o json", server).stdout)["topics"]
        return {topic["name"]: len(topic["partitions"]) for topic in topics if topic["name"] != "__offsets"}


def skip(laptop: Laptop, why: str) -> NoReturn:
    print(f"SKIPPED standalone-{laptop.home.name}: {why}", flush=True)
    raise Unsupported(why)
