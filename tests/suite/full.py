"""Runs the parts in tests/suite/parts.txt, the stalest first, and remembers on which commit each passed."""

import argparse
import fcntl
import json
import math
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

SUITE = Path(__file__).resolve().parent
ROOT = SUITE.parents[1]
PART_MAX_S = 20 * 60


@dataclass(frozen=True)
class Part:
    name: str
    guess_s: int
    about: str
    command: str


def read_parts() -> list[Part]:
    lines = (SUITE / "parts.txt").read_text().splitlines()
    rows = (map(str.strip, line.split("|", 3)) for line in lines if line and not line.startswith("#"))
    return [Part(name, 60 * int(minutes), about, command) for name, minutes, about, command in rows]


class Outcome(StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    # Nothing failed, but this machine could not run everything.
    INCOMPLETE = "incomplete"


@dataclass(frozen=True)
class Counts:
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    # Those that skips.txt does not allow.
    unlisted_skips: int = 0

    def outcome(self) -> Outcome:
        if self.failed:
            return Outcome.FAILED
        return Outcome.PASSED if self.passed and not self.unlisted_skips else Outcome.INCOMPLETE


@dataclass(frozen=True)
class Run:
    outcome: str
    # Ends with "+" if the files differed from the commit.
    commit: str
    ended_at_s: float
    took_s: float


class Memory:
    """The last run and the last pass of each part. Several runners may share the file."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._runs = self._read()

    def last_run(self, part: Part) -> Run | None:
        return self._runs.get(part.name, {}).get("run")

    def last_pass(self, part: Part) -> Run | None:
        return self._runs.get(part.name, {}).get("pass")

    def expected_s(self, part: Part) -> float:
        """Only a pass tells the duration, because other runs may end early."""
        passed = self.last_pass(part)
        return passed.took_s if passed else part.guess_s

    def stalest_first(self, parts: Sequence[Part]) -> list[Part]:
        """An incomplete part waits for its turn. Otherwise it would take the time of every run."""

        def age(part: Part) -> tuple[bool, float]:
            run = self.last_run(part)
            return (run.outcome != Outcome.FAILED, run.ended_at_s) if run else (True, 0)

        return sorted(parts, key=age)

    def note(self, part: Part, run: Run) -> None:
        self._file.parent.mkdir(parents=True, exist_ok=True)
        with Path(f"{self._file}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self._runs = self._read()
            runs = self._runs.setdefault(part.name, {})
            runs["run"] = run
            if run.outcome == Outcome.PASSED:
                runs["pass"] = run
            new = Path(f"{self._file}.new")
            new.write_text(json.dumps(self._runs, default=asdict, indent=2))
            new.replace(self._file)

    def _read(self) -> dict[str, dict[str, Run]]:
        try:
            stored = json.loads(self._file.read_text())
            return {name: {key: Run(**run) for key, run in runs.items()} for name, runs in stored.items()}
        except FileNotFoundError:
            return {}
        except (ValueError, TypeError, AttributeError) as error:
            sys.exit(f"test: {self._file} is damaged ({error}); delete it to forget all runs")


def git(*arguments: str) -> str:
    """The output is empty if the sources are no clone."""
    if not (ROOT / ".git").exists():
        return ""
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True).stdout.strip()


def memory_file() -> Path:
    """Git's own folder outlasts `cargo clean`, and all worktrees share it."""
    if chosen := os.environ.get("PLIMSOLL_SUITE_MEMORY"):
        return Path(chosen)
    return ROOT / (git("rev-parse", "--git-common-dir") or "target") / "plimsoll-suite.json"


def present_commit() -> str:
    commit = git("rev-parse", "--short=8", "HEAD") or "unknown"
    return f"{commit}+" if git("status", "--porcelain") else commit


def run_part(part: Part, memory: Memory) -> Counts:
    commit, began = present_commit(), time.monotonic()
    with tempfile.NamedTemporaryFile("r") as result:
        status = subprocess.call([SUITE / "part", part.command, result.name])
        numbers = result.read().split()
    counts = Counts(*map(int, numbers)) if numbers and status >= 0 else Counts(failed=1)
    if present_commit() != commit:
        commit = f"{commit.rstrip('+')}+"
    run = Run(counts.outcome(), commit, time.time(), time.monotonic() - began)
    memory.note(part, run)
    print(f"test: part {part.name}: {run.outcome} on {commit} in {minutes(run.took_s)}", flush=True)
    return counts


def run_parts(parts: Sequence[Part], memory: Memory, limit_s: float) -> int:
    ends, results, left_out = time.monotonic() + limit_s, list[Counts](), []
    left_s = limit_s
    try:
        for part in parts:
            if memory.expected_s(part) > left_s:
                left_out.append(part.name)
                continue
            print(f"test: part {part.name}: {part.about}", flush=True)
            results.append(run_part(part, memory))
            left_s = ends - time.monotonic()
    except KeyboardInterrupt:
        results.append(Counts(failed=1))
    if left_out:
        print(f"test: no time for {' '.join(left_out)}")
    passed, failed = sum(it.passed for it in results), sum(it.failed for it in results)
    print(f"{passed} passed, {failed} failed, {sum(it.skipped for it in results)} skipped")
    return int(failed > 0 or passed == 0)


def minutes(seconds: float) -> str:
    return f"{math.ceil(seconds / 60)} min"


def print_status(parts: Sequence[Part], memory: Memory) -> None:
    rows = [("part", "takes", "last pass", "since then", "runs")]
    for part in parts:
        run, passed = memory.last_run(part), memory.last_pass(part)
        takes, when = minutes(memory.expected_s(part)), "never"
        if passed:
            takes += " (too long)" if passed.took_s > PART_MAX_S else ""
            when = f"{passed.commit} {time.strftime('%F %R', time.localtime(passed.ended_at_s))}"
        else:
            takes += " (guess)"
        since = f"{run.outcome} on {run.commit}" if run and run != passed else "-"
        rows.append((part.name, takes, when, since, part.about))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())
    guesses = sum(memory.last_pass(part) is None for part in parts)
    print(f"\nTogether {minutes(sum(map(memory.expected_s, parts)))}, with {guesses} guesses.", end=" ")
    print("A + marks a commit with changed files.")


def duration_s(text: str) -> int:
    if not (found := re.fullmatch(r"([1-9][0-9]{0,5})(s|m|min|h)", text)):
        raise argparse.ArgumentTypeError(f"'{text}' is no duration such as 90s, 30m or 2h")
    return int(found[1]) * {"s": 1, "m": 60, "h": 3600}[found[2][0]]


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/test --full", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="PART", help="a name, or its first word; default: all")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--status", action="store_true", help="print the parts, and run nothing")
    mode.add_argument("--for", dest="time", type=duration_s, help="start only parts that fit, such as 30m")
    given, parts = parser.parse_args(), read_parts()
    named = {name: [it for it in parts if f"{it.name}-".startswith(f"{name}-")] for name in given.names}
    if unknown := [name for name, found in named.items() if not found]:
        parser.error(f"unknown part {unknown[0]}; --status lists the parts")
    memory = Memory(memory_file())
    parts = memory.stalest_first(list(dict.fromkeys(it for found in named.values() for it in found)) or parts)
    if given.status:
        # End quietly if the output goes to `head`.
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        print_status(parts, memory)
        return 0
    return run_parts(parts, memory, given.time or math.inf)


if __name__ == "__main__":
    sys.exit(main())
