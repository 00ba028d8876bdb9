"""How many tests passed, failed and were skipped."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

SUITE = Path(__file__).resolve().parent
ROOT = SUITE.parents[1]


@dataclass(frozen=True)
class Counts:
    passed: int = 0
    failed: int = 0
    # Each as "name: reason".
    skips: frozenset[str] = frozenset()

    def __add__(self, other: Counts) -> Counts:
        return Counts(self.passed + other.passed, self.failed + other.failed, self.skips | other.skips)

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {len(self.skips)} skipped"

    def unlisted_skips(self) -> list[str]:
        """The skips that skips.txt does not allow."""
        lines = (SUITE / "skips.txt").read_text().splitlines()
        allowed = {line.partition(": ")[0] for line in lines if not line.startswith("#")}
        return sorted(skip for skip in self.skips if skip.partition(": ")[0] not in allowed)


def skips_in(output: str) -> frozenset[str]:
    return frozenset(re.findall(r"SKIPPED ([\w:.-]+: .+)", output))


def count_one(status: int, output: str) -> Counts:
    """The command is one test."""
    skips = skips_in(output)
    return Counts(int(status == 0 and not skips), int(status != 0), skips)


def count_cases(status: int, output: str) -> Counts:
    """The command ends with a line such as "KAFKA cases=3 passed=2 failed=1"."""
    totals = re.findall(r"^[A-Z]+ .*?passed=(\d+) failed=(\d+)", output, re.MULTILINE)
    passed, failed = map(int, totals[-1]) if totals else (0, 1)
    return Counts(passed, max(failed, int(status != 0)), skips_in(output))


def count_libtest(status: int, output: str) -> Counts:
    """Sums the lines "test result: ok. 1 passed; 0 failed; ...". Libtest counts a skipped test as passed."""
    totals = re.findall(r"^test result: \w+\. (\d+) passed; (\d+) failed", output, re.MULTILINE)
    passed = sum(int(passed) for passed, _ in totals)
    failed = sum(int(failed) for _, failed in totals)
    skips = skips_in(output)
    return Counts(max(passed - len(skips), 0), max(failed, int(status != 0 or passed == 0)), skips)


def count_rust_test(status: int, output: str) -> Counts:
    """The command is one Rust test. It may start its own binary again, which prints further totals."""
    counts = count_libtest(status, output)
    return count_one(status or int(counts.passed == 0 and not counts.skips), output)
