"""A process that belongs to an application."""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

# A JVM starts slowly on a busy machine.
WAIT_S = 90
LOOK_AGAIN_S = 0.1


class Program:
    """Prints its events as lines of words, and its log to the standard error. It must not end by itself."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self.process, self.output = process, output

    def tell(self, line: str) -> None:
        """Writes to the standard input. If the program has ended, the next wait reports that."""
        assert self.process.stdin
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(f"{line}\n".encode())

    def lines(self) -> list[str]:
        return whole_lines(self.output)

    def events(self, *kinds: str) -> list[list[str]]:
        """Returns the words of the lines that begin with one of these words."""
        return [words for words in map(str.split, self.lines()) if words and words[0] in kinds]

    def until(self, what: str, holds: Callable[[], bool], seconds: float = WAIT_S) -> None:
        """Waits for a condition, during which the program must keep running."""
        ends = time.monotonic() + seconds
        while True:
            if self.process.poll() is not None:
                why = " ".join(word for words in self.events("error") for word in words[1:])
                raise AssertionError(f"the program ended with {self.process.returncode} before {what}: {why}")
            if holds():
                return
            if time.monotonic() > ends:
                raise AssertionError(f"{what} did not happen within {seconds} s")
            time.sleep(LOOK_AGAIN_S)


@contextlib.contextmanager
def running(command: Sequence[str], folder: Path, **variables: str) -> Iterator[Program]:
    """Runs a program, with `program.out` and `program.log` in this folder."""
    folder.mkdir(exist_ok=True)
    output = folder / "program.out"
    kept = {name: os.environ[name] for name in ("PATH", "HOME", "LANG") if name in os.environ}
    with (
        output.open("wb") as events,
        (folder / "program.log").open("wb") as log,
        subprocess.Popen(
            command, bufsize=0, stdin=subprocess.PIPE, stdout=events, stderr=log, env=kept | variables
        ) as process,
    ):
        try:
            yield Program(process, output)
        finally:
            process.kill()


def whole_lines(path: Path) -> list[str]:
    """Reads a file that a program still writes, or has not yet made."""
    return path.read_text(errors="replace").split("\n")[:-1] if path.exists() else []


def write_properties(path: Path, settings: Mapping[str, object]) -> str:
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return str(path)
