"""The table of parts, and `scripts/test --full` with parts that take no time."""

import re
import unittest

from clone import CloneTest
from full import PART_MAX_S, ROOT, Memory, Outcome, Part, Run, read_parts

PASS = "step it true"


class TableTest(unittest.TestCase):
    def arguments_of(self, function: str) -> list[str]:
        calls = (re.search(rf"\b{function} (.*)", part.command) for part in read_parts())
        return [word for call in calls if call for word in call[1].split()]

    def test_parts_are_short_and_distinct(self) -> None:
        parts = read_parts()
        self.assertEqual([part.name for part in parts if part.guess_s > PART_MAX_S], [])
        self.assertEqual(len({part.name for part in parts}), len(parts))
        self.assertEqual(len({part.command for part in parts}), len(parts))

    def test_each_mutant_is_in_one_part(self) -> None:
        crates = [file.stem for file in (ROOT / "tests/mutants").iterdir()]
        self.assertCountEqual(self.arguments_of("mutants"), crates)

    def test_each_proof_is_in_one_part_or_in_shares(self) -> None:
        lists = re.findall(r"names\+?=\(([a-z -]+)\)", (ROOT / "scripts/prove").read_text())
        shares = re.findall(r"SHARE=(\S+)", " ".join(part.command for part in read_parts()))
        self.assertEqual(shares, [f"{share + 1}/{len(shares)}" for share in range(len(shares))])
        expected = " ".join(lists).split() + ["liveness"] * (len(shares) - 1)
        self.assertCountEqual([*self.arguments_of("prove"), "mutants"], expected)


class RunnerTest(CloneTest):
    def setUp(self) -> None:
        super().setUp()
        self.write(
            "scripts/setup", "touch ~/set-up; optimised=(); setup_tools() { :; }; setup_conda() { :; }"
        )
        self.write("tests/suite/skips.txt", "allowed: a reason\n")
        self.memory = self.root / ".git/plimsoll-suite.json"

    def table(self, commands: dict[str, str]) -> str:
        rows = (f"{name} | 10 | about | {command}\n" for name, command in commands.items())
        self.write("tests/suite/parts.txt", "".join(rows))
        return self.commit()

    def full(self, arguments: str = "", status: int = 0) -> str:
        return self.call(f"scripts/test --full {arguments}", status)

    def started(self, arguments: str = "", status: int = 0) -> list[str]:
        return re.findall(r"part (\S+): about", self.full(arguments, status))

    def remember(self, name: str, *, ended_at_s: int, took_s: int) -> None:
        Memory(self.memory).note(Part(name, 0, "", ""), Run(Outcome.PASSED, "old", ended_at_s, took_s))

    def test_the_status_installs_nothing_and_tells_guesses_from_measurements(self) -> None:
        self.table({"a": PASS, "b": PASS})
        self.remember("a", ended_at_s=1, took_s=1500)
        self.assertRegex(self.full("--status"), r"b +10 min \(guess\) +never .*\na +25 min \(too long\) +old")
        self.assertFalse((self.home / "set-up").exists())

    def test_a_failure_keeps_the_last_pass_and_stops_no_other_part(self) -> None:
        first = self.table({"a": PASS, "b": PASS})
        self.full()
        second = self.table({"a": "step it false", "b": PASS})
        self.assertEqual(self.full(status=1).splitlines()[-1], "1 passed, 1 failed, 0 skipped")
        status = self.full("--status")
        self.assertRegex(status, rf"a +1 min +{first} .* failed on {second} .*\nb +1 min +{second} ")
        self.assertEqual(self.call("git status --porcelain"), "")

    def test_failed_parts_go_first_and_then_the_stalest(self) -> None:
        self.table({"fresh": PASS, "old": PASS, "new": PASS, "bad": "step it false"})
        self.remember("old", ended_at_s=1, took_s=1)
        self.full("fresh bad", status=1)
        self.assertEqual(self.started(status=1), ["bad", "new", "old", "fresh"])

    def test_only_parts_start_that_fit_the_time_that_is_left(self) -> None:
        self.table(dict.fromkeys(("guessed", "first", "second", "short"), PASS))
        self.remember("first", ended_at_s=1, took_s=300)
        self.remember("second", ended_at_s=2, took_s=300)
        self.remember("short", ended_at_s=3, took_s=5)
        self.assertIn("no time for guessed first second short", self.full("--for 1s", status=1))
        self.assertEqual(self.started("--for 5m"), ["first", "short"])
        self.assertEqual(self.started("--for 5m"), ["second", "first", "short"])

    def test_a_part_passes_only_if_all_of_it_ran(self) -> None:
        for command, outcome in (
            ("logged it echo SKIPPED allowed: no root", "passed"),
            ("logged it echo SKIPPED other: no root", "incomplete"),
            (f"{PASS}; no_such_function", "failed"),
            (f"{PASS}; kill -KILL $$", "failed"),
        ):
            self.table({"a": command})
            self.assertIn(f"part a: {outcome} on", self.full(status=int(outcome == "failed")))

    def test_a_pass_with_changed_files_is_marked(self) -> None:
        commit = self.table({"during": f"touch file; {PASS}", "before": f"rm file; {PASS}"})
        self.assertEqual(self.full().count(f"passed on {commit}+ "), 2)

    def test_a_first_word_names_several_parts(self) -> None:
        self.table(dict.fromkeys(("a-1", "a-2", "ab"), PASS))
        self.assertEqual(self.started("a a-2"), ["a-1", "a-2"])

    def test_mistakes_are_named_before_anything_runs(self) -> None:
        self.table({"a": PASS})
        self.assertIn("unknown part b", self.full("a b", status=2))
        self.assertIn("no duration", self.full("--for 30", status=2))
        self.memory.write_text("{")
        self.assertIn("is damaged", self.full(status=1))
        self.assertFalse((self.home / "set-up").exists())
