#!/usr/bin/env python3
"""Puts each defect of tests/mutants into a copy of the sources, and requires that its test fails there.

The test must pass without the defect. A test that does not compile, hangs or dies has not found the defect.
The copy and its build stay in target/mutants. docs/contributing/proofs.md tells how to add a mutant.
"""

import argparse
import contextlib
import fcntl
import functools
import os
import re
import shutil
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TEST_MAX_S = 600
# Exit code of timeout(1).
TIMED_OUT = 124


class MutantError(Exception):
    """A mutant is incomplete, or does not fit the sources."""


@dataclass(frozen=True)
class Edit:
    file: str
    search: str
    replace: str

    def applied_to(self, source: str) -> str:
        """Ignores white space, so that a search survives new indentation and line breaks."""
        tokens = re.findall(r"\w+|\S", self.search)
        found = list(re.finditer(r"\s*".join(map(re.escape, tokens)), source))
        if len(found) != 1:
            raise MutantError(f"{self.file} must have this text once, not {len(found)} times: {self.search}")
        return source[: found[0].start()] + self.replace + source[found[0].end() :]


@dataclass(frozen=True)
class Test:
    crate: str
    # An integration test of the crate. Without it, the test is a unit test.
    binary: str | None
    name: str

    def is_declared(self, root: Path) -> bool:
        last, sources = self.name.rstrip(":").rpartition("::")[2], sources_of(root / self.crate)
        return f"fn {last}" in sources or f"mod {last}" in sources


@functools.cache
def sources_of(crate: Path) -> str:
    return "".join(file.read_text() for file in crate.rglob("*.rs"))


@dataclass(frozen=True)
class Mutant:
    name: str
    why: str
    test: Test
    edits: Sequence[Edit]

    def changed_files(self, root: Path) -> dict[Path, str]:
        changed: dict[Path, str] = {}
        for edit in self.edits:
            file = root / edit.file
            if not file.is_file():
                raise MutantError(f"there is no file {edit.file}")
            changed[file] = edit.applied_to(changed.get(file) or file.read_text())
        return changed

    def objection(self, root: Path) -> str | None:
        """The reason why this mutant can't run on these sources."""
        try:
            self.changed_files(root)
        except MutantError as error:
            return str(error)
        return None if self.test.is_declared(root) else f"there is no test {self.test.name}"


def read_mutants(folder: Path) -> Iterator[Mutant]:
    for file in sorted(folder.glob("*.toml")):
        try:
            rows = tomllib.loads(file.read_text())
        except tomllib.TOMLDecodeError as error:
            raise MutantError(f"{file}: {error}") from error
        for name, row in rows.items():
            try:
                edits = [Edit(it["file"], it["search"], it["replace"]) for it in (row, *row.get("also", ()))]
                yield Mutant(name, row["why"], Test(file.stem, row.get("binary"), row["test"]), edits)
            except KeyError as key:
                raise MutantError(f"{file}: {name} lacks the key {key}") from key


class Verdict(StrEnum):
    PASSED = "passes"
    FAILED = "fails"
    NOT_BUILT = "does not compile"
    HUNG = "hangs"
    DIED = "dies without a result"
    MISSING = "does not exist"


def verdict_of(status: int, output: str) -> Verdict:
    results = re.findall(r"^test result: .* (\d+) passed; (\d+) failed", output, re.MULTILINE)
    if status == TIMED_OUT:
        return Verdict.HUNG
    if not results:
        return Verdict.DIED
    passed, failed = map(int, results[-1])
    if failed:
        return Verdict.FAILED
    return Verdict.PASSED if passed else Verdict.MISSING


class Copy:
    """A copy of the sources with its own build."""

    def __init__(self, folder: Path) -> None:
        self._tree = folder / "tree"
        self._environment = os.environ | {"CARGO_TARGET_DIR": str(folder), "CARGO_INCREMENTAL": "1"}
        self._environment.pop("PLIMSOLL_PROVE_FULL", None)
        self._output = ""

    def update(self, root: Path) -> None:
        """Writes only the files that differ, because cargo judges by their times."""
        listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        names = subprocess.check_output(listing, cwd=root, text=True).split("\0")
        sources = {self._tree / name: root / name for name in names if (root / name).is_file()}
        for file in list(self._tree.rglob("*")):
            if file.is_file() and file not in sources:
                file.unlink()
        for file, source in sources.items():
            if not file.exists() or file.read_bytes() != source.read_bytes():
                file.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, file)

    @contextlib.contextmanager
    def with_defect(self, mutant: Mutant) -> Iterator[None]:
        with contextlib.ExitStack() as undo:
            for file, text in mutant.changed_files(self._tree).items():
                undo.callback(file.write_text, file.read_text())
                file.write_text(text)
            yield

    def run(self, test: Test) -> Verdict:
        cargo = ["cargo", "test", "--quiet", "--profile", "mutants", "-p", f"plimsoll-{test.crate}"]
        cargo += ["--test", test.binary] if test.binary else ["--lib"]
        if self._call(*cargo, "--no-run"):
            return Verdict.NOT_BUILT
        status = self._call("timeout", "-k", "10", str(TEST_MAX_S), *cargo, "--", test.name)
        return verdict_of(status, self._output)

    def last_lines(self) -> str:
        return "".join(f"\n    {line}" for line in self._output.splitlines()[-15:])

    def _call(self, *command: str) -> int:
        done = subprocess.run(
            command, cwd=self._tree, env=self._environment, capture_output=True, errors="replace"
        )
        self._output = done.stderr + done.stdout
        return done.returncode


def fail(mutant: Mutant, reason: str) -> None:
    print(f"MUTANT {mutant.name} FAILED: {reason}", flush=True)


def count_killed(mutants: Sequence[Mutant], copy: Copy) -> int:
    # All tests run first without a defect, which needs only one build.
    unsound: dict[Test, str] = {}
    for test in dict.fromkeys(mutant.test for mutant in mutants):
        if (verdict := copy.run(test)) != Verdict.PASSED:
            unsound[test] = f"without it, {test.name} {verdict}{copy.last_lines()}"
    killed = 0
    for mutant in mutants:
        if mutant.test in unsound:
            fail(mutant, unsound[mutant.test])
            continue
        began = time.monotonic()
        with copy.with_defect(mutant):
            verdict = copy.run(mutant.test)
        if verdict == Verdict.FAILED:
            killed += 1
            took_s = time.monotonic() - began
            print(f"MUTANT {mutant.name} killed by {mutant.test.name} ({took_s:.0f} s)", flush=True)
        else:
            fail(mutant, f"the code {mutant.why}, and {mutant.test.name} {verdict}{copy.last_lines()}")
    return killed


def choose(mutants: list[Mutant], names: set[str]) -> list[Mutant]:
    if unknown := names - {name for mutant in mutants for name in (mutant.name, mutant.test.crate)}:
        raise MutantError(f"no such mutant or crate: {', '.join(sorted(unknown))}")
    return [mutant for mutant in mutants if not names or names & {mutant.name, mutant.test.crate}]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="mutants, or crates such as storage; default: all")
    parser.add_argument("--check", action="store_true", help="only check that they apply; builds nothing")
    given, began = parser.parse_args(), time.monotonic()
    try:
        mutants = choose(list(read_mutants(ROOT / "tests/mutants")), set(given.names))
    except MutantError as error:
        parser.error(str(error))
    fitting = []
    for mutant in mutants:
        if objection := mutant.objection(ROOT):
            fail(mutant, objection)
        else:
            fitting.append(mutant)
    if given.check:
        print(f"{len(fitting)} of {len(mutants)} mutants apply")
        return int(fitting != mutants)
    if not (ROOT / ".git").exists():
        print("SKIPPED mutants: this is not a git repository")
        return 0
    folder = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "mutants"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        print(f"mutants: building in {folder}, one run at a time", flush=True)
        fcntl.flock(lock, fcntl.LOCK_EX)
        copy = Copy(folder)
        copy.update(ROOT)
        failed = len(mutants) - count_killed(fitting, copy)
    took_s = time.monotonic() - began
    print(f"PROOF mutants cases={len(mutants)} failed={failed} skipped=0 seconds={took_s:.0f}")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
