"""The table of parts, and their choice with parts that take no time."""

import contextlib
import io
import os
import re
import unittest
from pathlib import Path
from unittest import mock

import proofs
from clone import CloneTest
from memory import INCOMPLETE, PASSED, Memory, Run, outcome_of
from parts import EVERY_CHANGE, NEW_SEEDS, PARTS, Part, Runner, new_seeds, script
from results import ROOT, Counts
from suites import MERGE_S, main

PASS = script("true")
FAIL = script("false")


class TableTest(unittest.TestCase):
    def test_names_are_distinct_and_subjects_exist(self) -> None:
        self.assertEqual(len({part.name for part in PARTS}), len(PARTS))
        for part in PARTS:
            self.assertTrue(part.subject, part.name)
            for path in part.subject:
                self.assertTrue(
                    (ROOT / path).exists() or (ROOT / f"{path}.rs").exists(), f"{part.name}: {path}"
                )

    def test_the_parts_for_every_merge_fit_an_hour(self) -> None:
        self.assertLess(
            sum(60 * part.guess_minutes for part in PARTS if part.subject == EVERY_CHANGE), MERGE_S
        )

    def test_each_proof_is_in_one_part(self) -> None:
        calls = re.findall(r"\bproof\((\".*?)\)", (ROOT / "tests/suite/parts.py").read_text(), re.DOTALL)
        expected = [*(proof.name for proof in proofs.PROOFS), *proofs.SCRIPTS]
        self.assertCountEqual(re.findall(r"[\w-]+", " ".join(calls)), expected)

    def test_a_run_with_fewer_seeds_is_no_pass(self) -> None:
        self.enterContext(mock.patch.multiple("parts", build=mock.DEFAULT, run_jobs=mock.DEFAULT))
        self.enterContext(mock.patch("parts.total", return_value=Counts(passed=1)))
        for seeds, outcome in ((NEW_SEEDS - 1, INCOMPLETE), (NEW_SEEDS, PASSED)):
            with (
                mock.patch.dict(os.environ, PLIMSOLL_SEEDS=str(seeds)),
                contextlib.redirect_stdout(io.StringIO()),
            ):
                self.assertEqual(outcome_of(new_seeds(Path())), outcome)


class SuiteTest(CloneTest):
    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch.dict(os.environ, CI="", PLIMSOLL_SUITE_MEMORY=""))
        self.memory = self.root / ".git/plimsoll-suite.json"
        self.parts: list[Part] = []

    def table(self, runners: dict[str, Runner]) -> str:
        self.parts = [Part(name, 10, "about", runner, (f"{name}/",)) for name, runner in runners.items()]
        return self.commit()

    def suite(self, arguments: str, status: int = 0) -> str:
        said = io.StringIO()
        with contextlib.redirect_stdout(said), contextlib.redirect_stderr(said):
            try:
                ended: object = main(arguments.split(), self.parts, self.root)
            except SystemExit as error:
                ended = error.code
        self.assertEqual(ended, status, said.getvalue())
        return said.getvalue()

    def started(self, arguments: str, status: int = 0) -> list[str]:
        return re.findall(r"part (\S+): about", self.suite(arguments, status))

    def remember(self, name: str, *, ended_at_s: int, took_s: int) -> None:
        Memory(self.memory).note(Part(name, 0, "", PASS), Run(PASSED, "old", ended_at_s, took_s))

    def test_the_status_runs_nothing_and_tells_guesses_from_measurements(self) -> None:
        self.table({"a": FAIL, "b": FAIL})
        self.remember("a", ended_at_s=1, took_s=1500)
        self.assertRegex(self.suite("--full --status"), r"b +10 min \(guess\) .*never .*\na +25 min  .*old")

    def test_a_failure_keeps_the_last_pass_and_stops_no_other_part(self) -> None:
        first = self.table({"a": PASS, "b": PASS})
        self.suite("--full")
        second = self.table({"a": FAIL, "b": PASS})
        self.assertEqual(self.suite("--release", status=1).splitlines()[-1], "1 passed, 1 failed, 0 skipped")
        status = self.suite("--full --status")
        self.assertRegex(status, rf"a +1 min .* {first} .* failed on {second} .*\nb +1 min .* {second} ")
        self.assertEqual(self.call("git status --porcelain"), "")

    def test_failed_parts_go_first_and_then_the_stalest(self) -> None:
        self.table({"fresh": PASS, "old": PASS, "new": PASS, "bad": FAIL})
        self.remember("old", ended_at_s=1, took_s=1)
        self.suite("--full fresh bad", status=1)
        self.assertEqual(self.started("--full", status=1), ["bad", "new", "old", "fresh"])

    def test_only_parts_start_that_fit_the_time_that_is_left(self) -> None:
        self.table(dict.fromkeys(("guessed", "first", "second", "short"), PASS))
        self.remember("first", ended_at_s=1, took_s=300)
        self.remember("second", ended_at_s=2, took_s=300)
        self.remember("short", ended_at_s=3, took_s=5)
        self.assertIn("--full guessed first second short", self.suite("--full --for 1s", status=1))
        self.assertEqual(self.started("--full --for 5m"), ["first", "short"])
        self.assertEqual(self.started("--full --for 5m"), ["second", "first", "short"])

    def test_a_part_passes_only_if_all_of_it_ran(self) -> None:
        allowed = (ROOT / "tests/suite/skips.txt").read_text().splitlines()[-1]

        def skipping(skip: str) -> Runner:
            return lambda _logs: Counts(1, 0, frozenset([skip]))

        for runner, outcome in (
            (skipping(allowed), "passed"),
            (skipping("other: no root"), "incomplete"),
            (script("no-such-program"), "failed"),
            (script("sh", "-c", "kill -KILL $$"), "failed"),
        ):
            self.table({"a": runner})
            self.assertIn(f"part a: {outcome} on", self.suite("--full", status=int(outcome == "failed")))

    def test_a_skip_that_the_list_does_not_name_fails_in_ci(self) -> None:
        allowed = (ROOT / "tests/suite/skips.txt").read_text().splitlines()[-1].partition(":")[0]
        os.environ["CI"] = "true"
        for name, status in ((allowed, 0), ("another", 1), (f"{allowed}-too", 1)):
            counts = Counts(1, 0, frozenset([f"{name}: no root"]))
            self.table({"quick": mock.Mock(return_value=counts)})
            self.assertEqual("does not allow" in self.suite("", status), bool(status))

    def test_a_pass_with_changed_files_is_marked(self) -> None:
        file = str(self.root / "file")
        commit = self.table({"during": script("touch", file), "before": script("rm", file)})
        self.assertEqual(self.suite("--full").count(f"passed on {commit}+ "), 2)

    def test_a_first_word_names_several_parts(self) -> None:
        self.table(dict.fromkeys(("a-1", "a-2", "ab"), PASS))
        self.assertEqual(self.started("--full a a-2"), ["a-1", "a-2"])

    def test_a_merge_runs_a_part_once_after_its_subject_has_changed(self) -> None:
        base = self.table({"logs": PASS, "console": PASS})
        self.parts.append(Part("seeds", 90, "about", PASS, EVERY_CHANGE))
        merge = f"--merge --since {base}"
        self.assertEqual(self.started(merge), ["seeds"])
        self.write("logs/new.rs", "")
        self.assertIn("run: scripts/test --full logs", self.suite(f"{merge} --for 5m"))
        self.commit()
        self.assertEqual(self.started(merge), ["seeds", "logs"])
        self.assertEqual(self.started(merge), ["seeds"])
        self.write("logs/new.rs", "changed")
        self.assertEqual(self.started(merge), ["seeds", "logs"])
        self.assertIn("there is no origin/main", self.suite("--merge"))

    def test_mistakes_are_named_before_anything_runs(self) -> None:
        def never(_logs: Path) -> Counts:
            self.fail("a part has started")

        self.table({"a": never})
        self.assertIn("unknown part b", self.suite("--full a b", status=2))
        self.assertIn("no duration", self.suite("--full --for 30", status=2))
        self.memory.write_text("{")
        self.assertIn("is damaged", self.suite("--full", status=1))
