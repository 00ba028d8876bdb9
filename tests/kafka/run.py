"""Runs outside clients, and suites that others wrote, against clusters of real processes.

Usage: run.py BINARY BUILDS [--quick] [--case CASE] [NAME...]. scripts/kafka-clients starts it.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from applications.names import APPLICATIONS, AT_LEAST_ONCE, EXACTLY_ONCE, run_application
from builds import rust_client
from cases import CASES, ON_FULL_DISKS, QUICK, Given
from client import Missing, Unsupported
from levels.runner import LEVELS, run_levels
from libraries import connect
from logins.runner import LOGINS, run_logins
from moving.runner import MIRRORS, VERSIONS, run_mirror, run_versions
from oracle.comparison import run_apache_kafka, run_oracle
from queues.runner import QUEUES, run_queues
from secured import run_secured
from shapes.readers import run_shapes
from standalone.one_machine import ONE_MACHINE, run_one_machine
from standalone.runner import STANDALONE, run_standalone
from suites import SUITES, run_suite
from testbed.cluster import Cluster
from tools import run_tools

CLIENTS = ("kcat", "confluent-kafka", "kafka-python", "confluent-kafka-rust")
# The Rust client takes minutes to build.
QUICK_CLIENTS = CLIENTS[:3]

# The comparison with the recorded answers of Apache Kafka, and the check of these answers, which needs Java.
ORACLE, APACHE_KAFKA = "oracle", "apache-kafka"
KAFKA_TOOLS, SHAPES = "kafka-tools", "shapes"

# Each is a part of the full suite.
PARTS = {
    "clients": [*CLIENTS, APACHE_KAFKA, ORACLE, KAFKA_TOOLS, SHAPES, STANDALONE, *LOGINS],
    "at-least-once": [*AT_LEAST_ONCE],
    "exactly-once": [*EXACTLY_ONCE],
    "suites": [*SUITES],
    "mirror-and-queues": [*MIRRORS, *QUEUES],
    VERSIONS: [VERSIONS],
    LEVELS: [LEVELS],
    ONE_MACHINE: [ONE_MACHINE],
}
GROUPS = PARTS | {"applications": [*APPLICATIONS]}

Case = Callable[[Given], None]


def run_case(case: Case, given: Given) -> tuple[str, str]:
    """Returns the outcome, and what there is to say about it."""
    try:
        case(given)
    except Unsupported as why:
        return "skipped", str(why)
    except Exception as error:
        return "failed", f"{type(error).__name__}: {error}"
    return "passed", ""


def run_cases(name: str, cluster: Cluster, cases: list[Case]) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    client = connect(name, cluster.servers)
    for case in cases:
        began = time.monotonic()
        outcome, why = run_case(case, Given(client, cluster, f"{name}.{case.__name__}"))
        outcomes[outcome] += 1
        print(
            f"{outcome:8}{time.monotonic() - began:6.1f} s  {name} {case.__name__}  {why}".rstrip(),
            flush=True,
        )
    return outcomes


def run_clients(binary: Path, folder: Path, names: list[str], cases: list[Case]) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    together = [case for case in cases if case not in ON_FULL_DISKS]
    if names and together:
        with Cluster(binary, folder / "shared", nodes=3) as cluster:
            for name in names:
                outcomes += run_cases(name, cluster, together)
    # A disk that was full stays closed for a while, so these cases would disturb the others.
    for case in (case for case in cases if case in ON_FULL_DISKS):
        for name in names:
            with Cluster(binary, folder / f"{name}-{case.__name__}", nodes=3) as cluster:
                outcomes += run_cases(name, cluster, [case])
    return outcomes


def report_missing(name: str, why: Missing) -> Counter[str]:
    """Counts a client or suite that can't be installed. In CI that is a failure."""
    if os.environ.get("CI") == "true":
        print(f"failed   {name} can't be installed: {why}", flush=True)
        return Counter(failed=1)
    print(f"SKIPPED {name}: {why}", flush=True)
    return Counter(skipped=1)


def install(name: str, builds: Path) -> Counter[str]:
    """Makes a client ready. Returns no outcome if that worked."""
    try:
        if name == "confluent-kafka-rust":
            os.environ["KAFKA_CLIENT_RUST"] = str(rust_client(builds))
        elif name == "kcat" and not shutil.which("kcat"):
            raise Missing("the package kcat is not installed")
    except Missing as why:
        return report_missing(name, why)
    return Counter()


def run_suites(binary: Path, builds: Path, folder: Path, names: list[str], only: list[str]) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    for name in names:
        try:
            if name == ORACLE:
                outcomes += run_oracle(binary, folder / name)
            elif name == APACHE_KAFKA:
                outcomes += run_apache_kafka(binary, builds, folder / name)
            elif name in LOGINS:
                outcomes += run_logins(name, binary, builds, folder / name, only)
            elif name in MIRRORS:
                outcomes += run_mirror(name, binary, builds, folder / name, only)
            elif name == VERSIONS:
                outcomes += run_versions(binary, builds, folder / name, only)
            elif name in QUEUES:
                outcomes += run_queues(name, binary, builds, folder / name, only)
            elif name == LEVELS:
                outcomes += run_levels(binary, builds, folder / name, only)
            elif name == STANDALONE:
                outcomes += run_standalone(binary, folder / name, only)
            elif name == ONE_MACHINE:
                outcomes += run_one_machine(binary, builds, folder / name, only)
            elif name == SHAPES:
                outcomes += run_shapes(binary, builds, folder / name, only)
            elif name == KAFKA_TOOLS:
                outcomes += run_tools(binary, builds, folder / name, only)
            else:
                outcomes += run_suite(name, binary, builds, folder / name, only)
        except Missing as why:
            outcomes += report_missing(name, why)
    return outcomes


def run_applications(
    binary: Path, builds: Path, folder: Path, names: list[str], only: list[str]
) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    for name in names:
        try:
            outcomes += run_application(name, binary, builds, folder / name, only)
        except Missing as why:
            outcomes += report_missing(name, why)
    return outcomes


def read_arguments() -> argparse.Namespace:
    names = [name for part in PARTS.values() for name in part]
    parser = argparse.ArgumentParser(description="Runs outside clients against clusters of real processes.")
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("builds", type=Path, help="folder for what must be built, which later runs use again")
    parser.add_argument("--quick", action="store_true", help="a part that takes at most two minutes")
    parser.add_argument("--case", action="append", default=[], help="only this case; may be repeated")
    parser.add_argument("names", nargs="*", help=f"of {', '.join([*names, *GROUPS])}")
    given = parser.parse_intermixed_args()
    given.names = list(dict.fromkeys(name for word in given.names for name in GROUPS.get(word, [word])))
    if unknown := set(given.names) - set(names):
        parser.error(f"no such client or suite: {', '.join(sorted(unknown))}")
    given.names = given.names or list((*QUICK_CLIENTS, ORACLE) if given.quick else names)
    return given


def main() -> int:
    given = read_arguments()
    cases = [
        case for case in (QUICK if given.quick else CASES) if not given.case or case.__name__ in given.case
    ]
    folder = Path(tempfile.mkdtemp(prefix="plimsoll-kafka-"))
    missing = {name: install(name, given.builds) for name in given.names if name in CLIENTS}
    clients = [name for name, outcome in missing.items() if not outcome]
    outcomes: Counter[str] = sum(missing.values(), Counter())
    outcomes += run_clients(given.binary, folder, clients, cases)
    outcomes += run_secured(given.binary, folder / "secured", clients, given.case)
    applications = [name for name in given.names if name in APPLICATIONS]
    outcomes += run_applications(given.binary, given.builds, folder, applications, given.case)
    suites = [name for name in given.names if name not in (*CLIENTS, *APPLICATIONS)]
    outcomes += run_suites(given.binary, given.builds, folder, suites, given.case)
    if outcomes["failed"]:
        print(f"the logs are in {folder}")
    else:
        shutil.rmtree(folder)
    counts = " ".join(f"{outcome}={outcomes[outcome]}" for outcome in ("passed", "failed", "skipped"))
    print(f"KAFKA clients={len(given.names)} cases={outcomes.total()} {counts}")
    if not outcomes:
        print("these names have no such case", file=sys.stderr)
    return 1 if outcomes["failed"] or not outcomes else 0


if __name__ == "__main__":
    sys.exit(main())
