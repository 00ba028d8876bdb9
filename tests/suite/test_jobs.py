"""The kinds of tests, their processes, and the count of their results."""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import kinds
import machine
import proofs
from builds import Binary, Test
from jobs import Finished, Job, run_jobs, total
from results import Counts, count_cases, count_libtest, count_rust_test

# In two parts, so that the output of a failed test does not count as a skip.
SKIP = "SKIP" + "PED a: no root\n"
ONE_PASSED = "test result: ok. 1 passed; 0 failed; 0 ignored\n"


def rust_test(binary: str, name: str) -> Test:
    return Test(Binary(binary, Path(binary), Path()), name)


class KindTest(unittest.TestCase):
    def test_only_a_whole_name_of_a_module_overrides_the_binary(self) -> None:
        for binary, name, kind in (
            ("controller", "notify::tests::a_long_wait", kinds.UNIT),
            ("controller", "too_long::tests::long", kinds.UNIT),
            ("controller", "notify::tests::long::waits", kinds.LONG),
            ("tests/servers", "alerts::waits", kinds.CLUSTER),
            ("tests/servers", "alerts::long_proof::waits", kinds.LONG_PROOF),
        ):
            self.assertEqual(kinds.kinds_of(rust_test(binary, name)), [kind])

    def test_a_test_that_no_suite_or_two_would_run_is_named(self) -> None:
        for binary, name in (("tests/new", "waits"), ("spu", "long::long_seeds::waits")):
            self.assertIn(
                f"{binary} {name} must have one kind", kinds.objections([rust_test(binary, name)])[0]
            )
        lost = rust_test("controller", "notify::tests::long_proof::waits")
        self.assertEqual(proofs.objections([lost])[0], f"no proof runs {lost}")

    def test_a_long_test_gets_a_whole_core(self) -> None:
        for binary in ("controller", "tests/servers"):
            job = kinds.job_of(rust_test(binary, "long::agrees"), kinds.LONG)
            self.assertEqual(job.slots, machine.SLOTS_PER_CORE)

    def test_slots_follow_the_scarcer_of_cores_and_memory(self) -> None:
        gib = 1 << 30
        for cores, memory, slots in ((2, 24 * gib, 6), (16, 2 * gib, 4), (128, 512 * gib, 24), (1, 0, 1)):
            self.assertEqual(machine.slots(cores, memory), slots)


class CountTest(unittest.TestCase):
    def test_a_crash_or_a_run_without_tests_counts_as_a_failure(self) -> None:
        two_failed = "test result: FAILED. 4 passed; 2 failed; 0 ignored\n"
        for count, status, output, expected in (
            (count_libtest, 101, ONE_PASSED + two_failed + SKIP, "4 passed, 2 failed, 1 skipped"),
            (count_libtest, -6, "", "0 passed, 1 failed, 0 skipped"),
            (count_rust_test, 0, ONE_PASSED * 2, "1 passed, 0 failed, 0 skipped"),
            (count_rust_test, 0, SKIP + ONE_PASSED, "0 passed, 0 failed, 1 skipped"),
            (count_rust_test, 0, "test result: ok. 0 passed; 0 failed\n", "0 passed, 1 failed, 0 skipped"),
            (count_rust_test, -6, ONE_PASSED, "0 passed, 1 failed, 0 skipped"),
            (count_cases, 1, "KAFKA clients=1 cases=3 passed=2 failed=1 \n", "2 passed, 1 failed, 0 skipped"),
            (count_cases, 0, "", "0 passed, 1 failed, 0 skipped"),
        ):
            self.assertEqual(str(count(status, output)), expected, output)

    def test_a_proof_adds_up_its_cases_and_fails_without_any(self) -> None:
        output = "CASES crash a cases=2 seed=7\nCASES crash b cases=3\n"
        output += "SITE crash struck f 1\nSITE crash seen f 2\n"
        with contextlib.redirect_stdout(io.StringIO()) as said:
            failed = [
                proofs.report(name, [Finished(Job("", []), Counts(passed=2), output, 0)]).failed
                for name in ("crash", "model")
            ]
        self.assertEqual(failed, [0, 1])
        self.assertIn(
            "PROOF crash cases=5 failed=0 skipped=0 scenarios=2 call_sites=1/2 seed=7", said.getvalue()
        )


class JobTest(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.said = self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def shell(self, name: str, line: str, slots: int = 1, limit_s: float = 60) -> Job:
        return Job(name, ["sh", "-c", line], folder=self.folder, slots=slots, limit_s=limit_s)

    def test_jobs_run_side_by_side_and_a_large_one_alone(self) -> None:
        waits = "touch {0}; until [ -e {1} ]; do sleep 0.01; done; touch {0}-done"
        jobs = [
            self.shell("a", waits.format("a", "b")),
            self.shell("b", waits.format("b", "a")),
            self.shell("alone", "test -e a-done -a -e b-done", slots=kinds.ALONE),
        ]
        self.assertEqual(total(run_jobs(jobs, 3, self.folder)), Counts(passed=3))

    def test_a_long_run_shows_its_progress(self) -> None:
        jobs = [self.shell("fails", "false"), self.shell("slow", "sleep 0.3")]
        with mock.patch("jobs.PROGRESS_EVERY_S", 0):
            run_jobs(jobs, 1, self.folder)
        self.assertIn("1 of 2 jobs done, 1 failed; oldest: slow", self.said.getvalue())

    def test_a_job_that_hangs_fails_and_keeps_its_log(self) -> None:
        jobs = [self.shell("hangs", "sleep 600", limit_s=0), self.shell("passes", "true")]
        self.assertEqual(total(run_jobs(jobs, 1, self.folder)), Counts(passed=1, failed=1))
        self.assertEqual([log.name for log in self.folder.iterdir()], ["hangs.log"])
        self.assertIn("stopped after 0 s", self.said.getvalue())
