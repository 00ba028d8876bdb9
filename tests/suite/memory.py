"""Remembers on which commit each part has passed, and how long it took."""

from __future__ import annotations

import fcntl
import json
import os
import subprocess
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from builds import SuiteError
from parts import Part
from results import Counts

PASSED = "passed"
FAILED = "failed"
# Nothing failed, but this machine could not run everything.
INCOMPLETE = "incomplete"


def outcome_of(counts: Counts) -> str:
    if counts.failed:
        return FAILED
    return PASSED if counts.passed and not counts.unlisted_skips() else INCOMPLETE


@dataclass(frozen=True)
class Run:
    outcome: str
    # Ends with "+" if the files differed from the commit.
    commit: str
    ended_at_s: float
    took_s: float


class Checkout:
    """The sources, which may be no clone."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def memory_file(self) -> Path:
        """Git's own folder outlasts `cargo clean`, and all worktrees share it."""
        if chosen := os.environ.get("PLIMSOLL_SUITE_MEMORY"):
            return Path(chosen)
        return self._root / (self._git("rev-parse", "--git-common-dir") or "target") / "plimsoll-suite.json"

    def commit(self) -> str:
        commit = self._git("rev-parse", "--short=8", "HEAD") or "unknown"
        return f"{commit}+" if self._git("status", "--porcelain") else commit

    def fork_point(self, reference: str) -> str | None:
        return self._git("merge-base", "HEAD", reference) or None

    def changed_since(self, commit: str) -> list[str]:
        """Counts files that are not committed, too."""
        new = self._git("ls-files", "--others", "--exclude-standard")
        return [*self._git("diff", "--name-only", "--no-renames", commit).splitlines(), *new.splitlines()]

    def _git(self, *arguments: str) -> str:
        if not (self._root / ".git").exists():
            return ""
        return subprocess.run(
            ["git", *arguments], cwd=self._root, capture_output=True, text=True
        ).stdout.strip()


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
        return passed.took_s if passed else 60 * part.guess_minutes

    def stalest_first(self, parts: Sequence[Part]) -> list[Part]:
        """An incomplete part waits for its turn. Otherwise it would take the time of every run."""

        def age(part: Part) -> tuple[bool, float]:
            run = self.last_run(part)
            return (run.outcome != FAILED, run.ended_at_s) if run else (True, 0)

        return sorted(parts, key=age)

    def note(self, part: Part, run: Run) -> None:
        self._file.parent.mkdir(parents=True, exist_ok=True)
        with Path(f"{self._file}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self._runs = self._read()
            runs = self._runs.setdefault(part.name, {})
            runs["run"] = run
            if run.outcome == PASSED:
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
            raise SuiteError(f"{self._file} is damaged ({error}); delete it to forget all runs") from error
