"""Kafka clients that run beside a case."""

import contextlib
import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from machine import PATIENCE_S, Json, wait_for


@dataclass
class Load:
    """A client with its own topic. Each run adds records, and checks those of all runs."""

    # The command that enters its network.
    enter: list[str]
    settings: Json
    topic: str
    logs: Path
    padding: int = 100
    acknowledged: int = 0

    def goes_on(self) -> None:
        """Waits until every partition has taken further records. The client has at most 126 in flight."""
        before = self.acknowledged
        wait_for(f"{self.topic} takes records", lambda: self.acknowledged > before + 130)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        program = [sys.executable, str(Path(__file__).with_name("client.py"))]
        arguments = [json.dumps(self.settings), self.topic, str(self.acknowledged), str(self.padding)]
        log = self.logs / f"client-{self.topic}.log"
        with log.open("a") as errors:
            client = subprocess.Popen(
                [*self.enter, *program, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
            )

        def count() -> None:
            for line in client.stdout or []:
                self.acknowledged = int(line)

        counting = threading.Thread(target=count, daemon=True)
        counting.start()
        try:
            yield
            assert client.stdin
            client.stdin.close()
            assert client.wait(2 * PATIENCE_S) == 0, log.read_text()[-1500:]
            counting.join()
        finally:
            client.kill()
