"""Runs the proofs, and prints one line for each: "PROOF name cases=N failed=N skipped=N ...".

The status is 0 only if nothing failed. Cases that can't run on this machine are skipped with a reason.
docs/contributing/proofs.md explains each proof. PLIMSOLL_SEED repeats model, cleaning, reservation,
real-disks, fuzz and controller-journal. PLIMSOLL_PROVE_MINUTES=10 shortens offsets-commits.
"""

from __future__ import annotations

import argparse
import math
import re
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import machine
from builds import Build, SuiteError, Test, build
from jobs import Finished, Job, run_jobs, run_visibly, total
from kinds import LONG_PROOF, kinds_of
from results import ROOT, Counts, count_libtest


@dataclass(frozen=True)
class Proof:
    """The tests of one module. They share a process, in which some take turns for the machine."""

    name: str
    binaries: tuple[str, ...]
    module: str
    # By default one for each core.
    threads: int | None = None
    environment: Mapping[str, str] = field(default_factory=dict)
    # False if the quick suite runs none of its cases.
    has_sample: bool = True

    def has(self, test: Test) -> bool:
        return test.binary.name in self.binaries and test.name.startswith(f"{self.module}::")


STORAGE = ("storage",)
SERVERS = ("tests/servers",)
PROOFS = (
    Proof("full-disk", STORAGE, "volume::tests::full_disk"),
    Proof("crash", STORAGE, "volume::tests::crash"),
    Proof("model", STORAGE, "volume::tests::model"),
    Proof("cleaning", STORAGE, "volume::tests::cleaning"),
    Proof("shapes", STORAGE, "volume::tests::shapes"),
    Proof("fuzz", ("storage", "controller", "kafka"), "fuzz::tests"),
    Proof("reservation", ("storage/disks",), "reservation", threads=1),
    Proof("real-disks", ("storage/disks",), "real_disks", threads=1),
    Proof("offsets", STORAGE, "offsets::tests"),
    Proof("offsets-commits", SERVERS, "groups::long_proof", has_sample=False),
    Proof("controller-journal", ("controller",), "raft_runtime::journal"),
    Proof("liveness", ("chaos/clusters",), "liveness::long_proof", has_sample=False),
    Proof("alerts", SERVERS, "alerts", threads=10, environment={"PLIMSOLL_PROVE_ALERTS": "1"}),
    Proof("hostile", SERVERS, "hostile"),
    Proof(
        "memory", SERVERS, "memory", threads=1, environment={"PLIMSOLL_PROVE_MEMORY": "1"}, has_sample=False
    ),
)
# Proofs that build other sources than the workspace. They print their line themselves.
SCRIPTS = {
    "upgrade": "tests/compat/upgrade",
    "install": "tests/compat/install",
    "mutants": "tests/suite/mutants.py",
}


def objections(tests: Sequence[Test]) -> list[str]:
    """Takes all tests of the workspace."""
    long = (test for test in tests if LONG_PROOF in kinds_of(test))
    found = [f"no proof runs {test}" for test in long if not any(proof.has(test) for proof in PROOFS)]
    return found + [f"no test is in {proof.name}" for proof in PROOFS if not any(map(proof.has, tests))]


def report(name: str, results: Sequence[Finished]) -> Counts:
    """Adds up the lines "CASES proof scenario key=N..." and "SITE proof struck|seen file call"."""
    output = "\n".join(result.output for result in results)
    scenarios = re.findall(rf"\bCASES {name} \S+ (.*)", output)
    sums: Counter[str] = Counter()
    seed = ""
    for key, value in re.findall(r"(\w+)=(\d+)", " ".join(scenarios)):
        if key == "seed":
            seed = f" seed={value}"
        else:
            sums[key] += int(value)
    counts = total(results)
    has_run = bool(scenarios or counts.skips)
    failed = max(sums.pop("failed", 0), counts.failed, int(not has_run))
    line = f"PROOF {name} cases={sums.pop('cases', 0)} failed={failed} skipped={len(counts.skips)}"
    line += f" scenarios={len(scenarios)}"
    if sites := re.findall(rf"\bSITE {name} (\S+) (\S+ \S+)", output):
        struck = {site for state, site in sites if state == "struck"}
        line += f" call_sites={len(struck)}/{len({site for _, site in sites})}"
    print(line + "".join(f" {key}={value}" for key, value in sums.items()) + seed, flush=True)
    return Counts(counts.passed, failed, counts.skips)


def report_samples(tests: Sequence[Test], results: Sequence[Finished]) -> Counts:
    """Prints what the quick suite has run of each proof. A proof without any case counts as a failure."""
    further_failures = 0
    for proof in (proof for proof in PROOFS if proof.has_sample):
        names = {str(test) for test in tests if proof.has(test)}
        own = [result for result in results if result.job.name in names]
        further_failures += report(proof.name, own).failed - total(own).failed
    return Counts(failed=further_failures)


def run_proof(proof: Proof, logs: Path, environment: Mapping[str, str]) -> Counts:
    machine.setup("setup_tools", "stress-ng:stress-ng")
    if proof.name == "alerts":
        machine.setup("setup_monitoring")
    integration_tests = [name.partition("/")[2] for name in proof.binaries if "/" in name]
    if integration_tests:
        built = build(Build.OPTIMISED, ["--bins", "--test", *integration_tests])
    else:
        # The other build would compile the unit tests of all crates again. Both optimise `storage`.
        built = build(Build.PLAIN)
    tests = [test for test in built if proof.has(test)]
    jobs = []
    for binary in dict.fromkeys(test.binary for test in tests):
        command = [str(binary.file), "--show-output", f"--test-threads={proof.threads or machine.cores()}"]
        command += ["--exact", *(test.name for test in tests if test.binary == binary)]
        variables = {**environment, **proof.environment}
        name = f"{proof.name} {binary.name}"
        jobs.append(Job(name, command, count_libtest, binary.folder, variables, limit_s=math.inf))
    results = run_jobs(jobs, 1, logs)
    for skip in sorted(total(results).skips):
        print(f"SKIPPED {skip}")
    # The cases with real servers tell times and rates, which their sum would hide.
    if proof.binaries[0].startswith(("tests/", "chaos/")):
        for figures in re.findall(
            rf"\bCASES ({proof.name} .*)", "".join(result.output for result in results)
        ):
            print(f"  {figures}")
    return report(proof.name, results)


def prove(names: Sequence[str], logs: Path, environment: Mapping[str, str]) -> Counts:
    counts = Counts()
    for name in names:
        if name in SCRIPTS:
            counts += run_visibly(Job(name, [ROOT / SCRIPTS[name]])).counts
        else:
            counts += run_proof(next(proof for proof in PROOFS if proof.name == name), logs, environment)
    return counts


def main() -> int:
    with_tests = [proof.name for proof in PROOFS]
    parser = argparse.ArgumentParser(prog="scripts/prove", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"of: {' '.join([*with_tests, *SCRIPTS])}")
    parser.add_argument(
        "--quick", action="store_true", help="few repetitions; no upgrade, install or mutants"
    )
    given = parser.parse_args()
    if unknown := set(given.names) - {*with_tests, *SCRIPTS}:
        parser.error(f"unknown proof {min(unknown)}; see --help")
    names = given.names or (with_tests if given.quick else [*with_tests, *SCRIPTS])
    logs = Path(tempfile.mkdtemp(prefix="plimsoll-prove."))
    try:
        counts = prove(names, logs, {} if given.quick else {"PLIMSOLL_PROVE_FULL": "1"})
    except SuiteError as error:
        sys.exit(f"prove: {error}")
    finally:
        if not any(logs.iterdir()):
            shutil.rmtree(logs)
    return int(counts.failed > 0)


if __name__ == "__main__":
    sys.exit(main())
