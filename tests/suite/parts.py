"""The parts of the long suites. No part runs the tests of another."""

from __future__ import annotations

import math
import os
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import kinds
import machine
import proofs
from builds import PROGRAM, TARGET, Build, build, build_programs
from jobs import Job, run_jobs, run_visibly, say, total
from quick import quick_suite
from results import ROOT, Counts, count_cases, count_one

NEW_SEEDS = 160
# A seed takes seconds.
SEED_LIMIT_S = 600
COUNTS_LIMIT_S = 1200

# Gets the folder for the logs of failures.
Runner = Callable[[Path], Counts]


@dataclass(frozen=True)
class Part:
    name: str
    # For two cores. Once a part has passed, its measured time counts instead.
    guess_minutes: int
    about: str
    run: Runner
    # Paths whose change makes it a test for a merge. An empty path stands for every change.
    subject: tuple[str, ...] = ()


EVERY_CHANGE = ("",)


def of_kind(kind: kinds.Kind, how: Build, *targets: str) -> Runner:
    def run(logs: Path) -> Counts:
        jobs = kinds.jobs_of([kind], build(how, targets))
        # A job that runs alone would keep the others waiting.
        jobs.sort(key=lambda job: job.slots)
        return total(run_jobs(jobs, machine.slots(machine.cores(), machine.available_memory()), logs))

    return run


def proof(*names: str) -> Runner:
    return lambda logs: proofs.prove(
        names, logs, {"PLIMSOLL_PROVE_FULL": "1", "PLIMSOLL_PROVE_MINUTES": "10"}
    )


def with_program(*command: str, counter: Callable[[int, str], Counts] = count_cases) -> Runner:
    """A script that starts servers. By default it has many cases."""

    def run(_logs: Path) -> Counts:
        build_programs()
        return run_visibly(Job(command[0], command, counter, ROOT, {"PLIMSOLL_BINARY": str(PROGRAM)})).counts

    return run


def kafka(*names: str) -> Runner:
    return with_program("scripts/kafka-clients", *names)


def skipped(skip: str) -> Counts:
    print(f"SKIPPED {skip}", flush=True)
    return Counts(skips=frozenset([skip]))


def new_seeds(logs: Path) -> Counts:
    """Runs PLIMSOLL_SEEDS seeds from PLIMSOLL_SEED on, or from a random number.

    With fewer than the usual number, the part is incomplete.
    """
    build(Build.OPTIMISED, ("--test", "simulation"))
    first = int(os.environ.get("PLIMSOLL_SEED", random.randrange(1 << 30) << 9))
    seeds = range(first, first + int(os.environ.get("PLIMSOLL_SEEDS", NEW_SEEDS)))
    say(f"{len(seeds)} seeds from {first} on")
    simulate = [str(PROGRAM.with_name("simulate")), "--seeds", "1", "--seed"]
    jobs = [Job(f"seed {seed}", [*simulate, str(seed)], limit_s=SEED_LIMIT_S) for seed in seeds]
    jobs += [
        Job(f"seed {seed} on one machine", [*simulate, str(seed), "--one-machine"], limit_s=SEED_LIMIT_S)
        for seed in seeds
    ]
    found = total(run_jobs(jobs, machine.cores(), logs))
    if len(seeds) < NEW_SEEDS:
        return found + skipped(f"seeds-new: only {len(seeds)} of {NEW_SEEDS} seeds ran")
    return found


def object_store(logs: Path) -> Counts:
    machine.setup("setup_conda", "minio", "minio-server")
    if python := machine.kafka_python():
        os.environ["PLIMSOLL_KAFKA_PYTHON"] = python
    return of_kind(kinds.OUTSIDE, Build.OPTIMISED, "--bins", "--test", "object_store")(logs)


def counts(_logs: Path) -> Counts:
    """With PLIMSOLL_RECORD_COUNTS=1 it accepts the present counts."""
    machine.setup("setup_tools", "valgrind:valgrind")
    python = machine.kafka_python()
    if not python:
        return skipped("counts: it needs the Python packages of the Kafka clients")
    action = "--record" if os.environ.get("PLIMSOLL_RECORD_COUNTS") == "1" else "--check"
    command = (python, "-B", "-m", "beside.counts", str(PROGRAM), str(TARGET / "kafka-clients"), action)
    build_programs()
    return run_visibly(Job("counts", command, count_one, ROOT / "tests/kafka", limit_s=COUNTS_LIMIT_S)).counts


def chaos(_logs: Path) -> Counts:
    """The part `long` has the scenarios of --smoke, and the part `upgrade` has the upgrades."""
    build_programs()
    listing = subprocess.check_output([f"{PROGRAM}-chaos", "list"], text=True)
    rows = [line.split() for line in listing.splitlines()]
    names = [row[0] for row in rows if row[1] != "smoke" and not row[0].startswith("rolling-upgrade")]
    result = run_visibly(Job("chaos", ["scripts/chaos", *names, "--no-color"]))
    left_out = re.search(r"^CHAOS .* skipped=([1-9]\d*) ", result.output, re.MULTILINE)
    return result.counts + (skipped(f"chaos: {left_out[1]} scenarios") if left_out else Counts())


def console(*cases: str) -> Runner:
    def run(logs: Path) -> Counts:
        browser = ("chromium:chromium", "chromedriver:chromium-driver")
        machine.setup("setup_tools", *browser, "java:default-jre-headless", "mvn:maven")
        python = machine.kafka_python()
        if not (python and shutil.which("chromium") and shutil.which("chromedriver")):
            return skipped(
                "console: it needs chromium, chromedriver and the Python packages of the Kafka clients"
            )
        # In a namespace, no mount can stay behind.
        own_mounts = ("unshare", "--mount") if machine.works("unshare", "--mount", "true") else ()
        return with_program(*own_mounts, python, "-B", "-u", "tests/console/run.py", str(PROGRAM), *cases)(
            logs
        )

    return run


def script(*command: str) -> Runner:
    return lambda _logs: run_visibly(Job(command[0], command, count_one, limit_s=math.inf)).counts


def advisories(logs: Path) -> Counts:
    machine.setup("setup_conda", "cargo-deny")
    if not shutil.which("cargo-deny"):
        return skipped("advisories: cargo-deny is not installed (cargo install --locked cargo-deny)")
    return script("cargo", "deny", "--locked", "check")(logs)


def manual(logs: Path) -> Counts:
    machine.setup("setup_conda", "mdbook")
    if not shutil.which("mdbook"):
        return skipped("manual: mdbook is not installed (cargo install --locked mdbook)")
    return script(sys.executable, "tests/suite/site_of_manual.py")(logs)


def package(logs: Path) -> Counts:
    machine.setup("setup_conda", "actionlint")
    if not shutil.which("actionlint") or not machine.works("unshare", "--mount", "--net", "true"):
        return skipped("package: it needs root and actionlint")
    build_programs()
    return script("actionlint")(logs) + script("deploy/package/try", str(PROGRAM))(logs)


LOGS = ("storage/src/log", "storage/src/segment", "storage/src/recovery", "storage/src/volume")
DISK = ("storage/src/fs", "storage/src/space")
KAFKA = ("kafka/", "tests/kafka/", "tests/testbed/")
CONSOLE = ("console/", "tests/console/")

PARTS: Sequence[Part] = (
    Part("quick", 15, "the quick suite", quick_suite, EVERY_CHANGE),
    Part(
        "long",
        5,
        "tests that are too slow for the quick suite",
        of_kind(kinds.LONG, Build.PLAIN, "--tests"),
        EVERY_CHANGE,
    ),
    Part(
        "seeds-pinned",
        5,
        "the simulation with fixed seeds",
        of_kind(kinds.LONG_SEEDS, Build.OPTIMISED, "--test", "simulation"),
        EVERY_CHANGE,
    ),
    Part("counts", 7, "no record costs a tenth more than before", counts, EVERY_CHANGE),
    Part(
        "bench-smoke",
        2,
        "each row of scripts/bench with a tiny input",
        with_program("scripts/bench", "--smoke", counter=count_one),
        EVERY_CHANGE,
    ),
    Part("seeds-new", 25, f"the mixed simulation with {NEW_SEEDS} new seeds", new_seeds, EVERY_CHANGE),
    Part(
        "object-store",
        4,
        "remote storage with a real MinIO",
        object_store,
        ("tier/", "spu/src/tiering", "tests/tests/object_store"),
    ),
    Part("proofs-full-disk", 12, "each disk call fails", proof("full-disk"), (*LOGS, *DISK)),
    Part("proofs-crash", 8, "each disk call is the last", proof("crash"), LOGS),
    Part(
        "proofs-logs",
        10,
        "logs and offset stores against their models",
        proof("model", "cleaning", "shapes", "offsets"),
        (*LOGS, "storage/src/offsets"),
    ),
    Part(
        "proofs-real-disks",
        10,
        "real filesystems that fill",
        proof("reservation", "real-disks"),
        (*DISK, "storage/tests/"),
    ),
    Part(
        "proofs-journal",
        8,
        "the controller's journal, and changed bytes",
        proof("controller-journal", "fuzz"),
        ("controller/src/raft_runtime/journal", "storage/src/slots"),
    ),
    Part(
        "proofs-commits",
        11,
        "commits on full disks for 10 minutes",
        proof("offsets-commits"),
        ("storage/src/offsets", "spu/src/group"),
    ),
    Part(
        "proofs-load",
        9,
        "hostile clients, and little memory",
        proof("hostile", "memory"),
        ("host/src/net", "host/src/memory", "spu/src/session", "kafka/src/connection.rs"),
    ),
    Part("kafka-clients", 12, "Kafka clients and tools, and Kafka's own answers", kafka("clients"), KAFKA),
    Part("kafka-suites", 18, "the test suites of Kafka clients", kafka("suites"), KAFKA),
    Part(
        "kafka-applications",
        10,
        "Java, kafkajs, Streams, Connect and MirrorMaker",
        kafka("at-least-once"),
        ("kafka/src/records", "kafka/src/groups", "spu/src/group", "tests/kafka/applications"),
    ),
    Part(
        "kafka-exactly-once",
        10,
        "Streams and Flink with transactions",
        kafka("exactly-once"),
        ("kafka/src/transactions", "spu/src/transaction", "tests/kafka/applications"),
    ),
    Part(
        "mirror-and-queues",
        7,
        "a move from Apache Kafka, and share consumers",
        kafka("mirror-kafka", "queues-clients"),
        ("mirror/", "kafka/src/queues", "spu/src/queue", "tests/kafka/moving", "tests/kafka/queues"),
    ),
    Part(
        "mirror-versions",
        6,
        "moves from Apache Kafka 2.8, 3.3 and 3.9",
        kafka("mirror-versions"),
        ("mirror/", "proto/src/batch/legacy.rs", "host/src/tls/foreign.rs", "tests/kafka/moving"),
    ),
    Part(
        "disk-levels",
        6,
        "clients at each level of a disk of 1 TB; needs root",
        kafka("levels"),
        (
            "storage/src/space",
            "spu/src/room",
            "spu/src/runtime/worker/disk",
            "spu/src/runtime/worker/records",
            "spu/src/session/produce",
            "kafka/src/records",
            "client/src/producer",
            "tests/kafka/levels",
            "tests/kafka/large_disks.py",
        ),
    ),
    Part(
        "one-machine",
        7,
        "the recipes for one machine, and Sentry's consumers on a full disk; needs root",
        kafka("one-machine"),
        (
            "docs/start/one-machine.md",
            "docs/start/bundled-kafka.md",
            "cli/src/commands/server",
            "tests/kafka/standalone",
        ),
    ),
    Part(
        "package",
        2,
        "the Debian package and the workflow for a release; needs root",
        package,
        ("deploy/package", "deploy/systemd", "scripts/package", ".github/"),
    ),
    Part("console", 6, "the web console in a headless Chromium", console(), (*CONSOLE, "advice/", "health/")),
    Part("many-topics", 8, "the web console with 9,000 topics", console("nine_thousand"), CONSOLE),
    Part(
        "monitoring",
        21,
        "a real Prometheus and a real Alertmanager",
        proof("alerts"),
        ("controller/src/notify", "deploy/prometheus", "deploy/alertmanager", "tests/tests/alerts"),
    ),
    Part(
        "kubernetes",
        12,
        "the Helm chart and the image; needs root",
        with_program("scripts/kubernetes"),
        ("deploy/helm", "deploy/container", "tests/kubernetes/"),
    ),
    Part(
        "chaos",
        39,
        "real clusters on real disks, with faults",
        chaos,
        ("chaos/", "spu/src/room", "controller/src/placement", "storage/src/space"),
    ),
    Part(
        "liveness",
        35,
        "hundreds of stops, cuts and kills",
        proof("liveness"),
        ("controller/src/liveness", "spu/src/control", "chaos/src/scenario/liveness"),
    ),
    Part("mutants", 68, "deliberate defects, which tests must find", proof("mutants"), ("tests/mutants/",)),
    Part(
        "upgrade",
        12,
        "a rolling upgrade from the last release",
        proof("upgrade"),
        ("proto/proto/", "proto/src/feature.rs", "tests/compat/"),
    ),
    Part(
        "install",
        17,
        "cargo install, and a program with the SDK",
        proof("install"),
        ("Cargo.toml", "cli/Cargo.toml", "client/Cargo.toml", "proto/build.rs"),
    ),
    Part(
        "fuzz",
        20,
        "each fuzz target for a minute",
        script("scripts/fuzz"),
        ("kafka/src/wire", "proto/src/batch", "tests/fuzz/src"),
    ),
    Part("manual", 1, "the site that mdbook makes of the manual", manual, ("docs", "book.toml")),
    Part(
        "advisories",
        1,
        "advisories and licences of crates; needs GitHub",
        advisories,
        ("Cargo.lock", "deny.toml"),
    ),
)
