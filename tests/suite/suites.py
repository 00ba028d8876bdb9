"""Chooses and runs parts: the quick suite, the tests for a merge, or those for a release."""

from __future__ import annotations

import argparse
import math
import os
import re
import signal
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from builds import SuiteError
from jobs import say
from memory import Checkout, Memory, Run, outcome_of
from parts import EVERY_CHANGE, PARTS, Part
from results import ROOT, Counts

MERGE_S = 3600


class Suite:
    def __init__(self, parts: Sequence[Part], checkout: Checkout) -> None:
        self._parts = parts
        self._checkout = checkout
        self._memory = Memory(checkout.memory_file())

    def named(self, names: Sequence[str]) -> list[Part]:
        """A first word stands for all parts that begin with it, and no name for all parts."""
        chosen: list[Part] = []
        for name in names:
            found = [part for part in self._parts if f"{part.name}-".startswith(f"{name}-")]
            if not found:
                raise argparse.ArgumentTypeError(f"unknown part {name}; --status lists the parts")
            chosen += [part for part in found if part not in chosen]
        return self._memory.stalest_first(chosen or self._parts)

    def run_for_merge(self, base: str, limit_s: float) -> Counts:
        """Runs the parts for every change. Those whose subject has changed get the time that is left."""
        fork = self._checkout.fork_point(base)
        if not fork:
            print(f"test: there is no {base} to compare with, so no subject counts as changed; see --since")
        always = [part for part in self._parts if part.subject == EVERY_CHANGE]
        changed = [part for part in self._parts if fork and part not in always and self._is_due(part, fork)]
        ends = time.monotonic() + limit_s
        counts = self.run(always, math.inf)
        return counts + self.run(self._memory.stalest_first(changed), ends - time.monotonic())

    def _is_due(self, part: Part, fork: str) -> bool:
        """True if its subject has changed on this branch, and the part has not passed since."""
        passed = self._memory.last_pass(part)
        commits = [fork, passed.commit] if passed and self._checkout.fork_point(passed.commit) else [fork]
        changes = map(self._checkout.changed_since, commits)
        return all(any(path.startswith(part.subject) for path in paths) for paths in changes)

    def run(self, parts: Sequence[Part], limit_s: float) -> Counts:
        """Starts each part that fits into the time that is left. It never interrupts one."""
        ends = time.monotonic() + limit_s
        left_s = limit_s
        counts = Counts()
        left_out = []
        for part in parts:
            if self._memory.expected_s(part) > left_s:
                left_out.append(part.name)
                continue
            print(f"test: part {part.name}: {part.about}", flush=True)
            counts += self._run_part(part)
            left_s = ends - time.monotonic()
        if left_out:
            print(f"test: no time for these; run: scripts/test --full {' '.join(left_out)}")
        return counts

    def _run_part(self, part: Part) -> Counts:
        commit = self._checkout.commit()
        began = time.monotonic()
        logs = Path(tempfile.mkdtemp(prefix="plimsoll-test."))
        try:
            counts = part.run(logs)
        except (SuiteError, OSError) as error:
            say(f"FAILED: {error}")
            counts = Counts(failed=1)
        finally:
            if not any(logs.iterdir()):
                logs.rmdir()
        if self._checkout.commit() != commit:
            commit = f"{commit.rstrip('+')}+"
        run = Run(outcome_of(counts), commit, time.time(), time.monotonic() - began)
        self._memory.note(part, run)
        print(f"test: part {part.name}: {run.outcome} on {commit} in {minutes(run.took_s)}", flush=True)
        return counts

    def print_status(self, parts: Sequence[Part]) -> None:
        rows = [("part", "takes", "for a merge", "last pass", "since then", "runs")]
        for part in parts:
            run = self._memory.last_run(part)
            passed = self._memory.last_pass(part)
            takes = minutes(self._memory.expected_s(part)) + ("" if passed else " (guess)")
            when = (
                f"{passed.commit} {time.strftime('%F %R', time.localtime(passed.ended_at_s))}"
                if passed
                else "never"
            )
            since = f"{run.outcome} on {run.commit}" if run and run != passed else "-"
            for_merge = "always" if part.subject == EVERY_CHANGE else "by subject"
            rows.append((part.name, takes, for_merge, when, since, part.about))
        widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
        for row in rows:
            print("  ".join(map(str.ljust, row, widths)).rstrip())
        guesses = sum(self._memory.last_pass(part) is None for part in parts)
        print(
            f"\nTogether {minutes(sum(map(self._memory.expected_s, parts)))}, with {guesses} guesses.",
            end=" ",
        )
        print("A + marks a commit with changed files.")


def minutes(seconds: float) -> str:
    return f"{math.ceil(seconds / 60)} min"


def duration_s(text: str) -> int:
    if not (found := re.fullmatch(r"([1-9][0-9]{0,5})(s|m|min|h)", text)):
        raise argparse.ArgumentTypeError(f"'{text}' is no duration such as 90s, 30m or 2h")
    return int(found[1]) * {"s": 1, "m": 60, "h": 3600}[found[2][0]]


def conclude(counts: Counts) -> int:
    for skip in sorted(counts.skips):
        print(f"SKIPPED {skip}")
    if os.environ.get("CI") == "true":
        for skip in counts.unlisted_skips():
            print(f"test: FAILED: tests/suite/skips.txt does not allow this skip: {skip}")
            counts += Counts(failed=1)
    print(counts)
    return int(counts.failed > 0 or counts.passed == 0)


def seed_property_tests(*, is_fresh: bool) -> None:
    """The quick suite tries the same cases in each run. The long tests look for new ones."""
    seed = os.environ.setdefault("PROPTEST_RNG_SEED", str(time.time_ns() if is_fresh else 1))
    say(f"property tests run with PROPTEST_RNG_SEED={seed}")


def main(arguments: Sequence[str], parts: Sequence[Part], root: Path) -> int:
    parser = argparse.ArgumentParser(prog="scripts/test", add_help=False)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--merge", action="store_true")
    which.add_argument("--full", "--release", action="store_true")
    parser.add_argument("--since", default="origin/main", metavar="COMMIT")
    parser.add_argument("--status", action="store_true")
    parser.add_argument("--for", dest="time", type=duration_s)
    parser.add_argument("names", nargs="*", metavar="PART")
    given = parser.parse_intermixed_args(arguments)
    if given.names and not given.full:
        parser.error("names of parts need --full")
    try:
        suite = Suite(parts, Checkout(root))
        if given.status:
            # End quietly if the output goes to `head`.
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            suite.print_status(suite.named(given.names))
            return 0
        seed_property_tests(is_fresh=given.merge or given.full)
        if given.merge:
            return conclude(suite.run_for_merge(given.since, given.time or MERGE_S))
        return conclude(
            suite.run(suite.named(given.names if given.full else ["quick"]), given.time or math.inf)
        )
    except argparse.ArgumentTypeError as error:
        parser.error(str(error))
    except (SuiteError, KeyboardInterrupt) as error:
        print(f"test: {str(error) or 'interrupted'}")
        return conclude(Counts(failed=1))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(main(sys.argv[1:], PARTS, ROOT))
