"""Suites that others wrote. A file in `left_out` names the cases that may fail, each with the reason."""

import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import xml.etree.ElementTree as ET
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

from builds import franz_go, kafka_python_source, librdkafka
from oracle.apache import JAVA, class_path
from oracle.session import Session, versions_of
from testbed.cluster import LOADED_NODE_BYTES, Cluster
from tools import CLASSES

HERE = Path(__file__).parent
# librdkafka takes this version of Apache Kafka for one without share groups.
KAFKA_VERSION = "4.0.0"
# The newest one that kafka-python can tell from the versions of requests.
INFERRED_VERSION = "4.3.0"
# Most cases of librdkafka wait for time to pass.
AT_ONCE = 4
CASE_MAX_S = 300
# Partitions that cases of librdkafka and kafka-python expect in topics that are created automatically.
PARTITIONS = 4
# Ports at which cases of librdkafka expect no answer, by the number of the case. The script holds them
# meanwhile, so that no other program gets the requests.
SILENT_PORTS = {"0019": 65531}
# Cases of librdkafka that create their topics with `kafka-topics.sh`.
WITH_TOPIC_TOOL = ("0052", "0077")
# Records and partitions of franz-go's long cases. Its own numbers are 500,000 and up to 31.
FRANZ_GO_SIZES = {"KGO_TEST_RECORDS": "5000", "KGO_TEST_MAX_TOPIC_PARTS": "11"}
FRANZ_GO_CASE_MAX_S = 150
# This case skips the new group protocol, unless an earlier case has asked the cluster for its versions.
FRANZ_GO_AFTER = {"TestGroupSimple": "TestClient_Produce"}
# This case waits 30 s for two topics, but stops at once if __consumer_offsets comes before the second one.
# It does so with Apache Kafka, too. Such a run has tested nothing, so it is repeated.
FRANZ_GO_STOPS_EARLY = re.compile(r"(?s)did not consume from.*FAIL: Test848RegexBrokerResolves \(\d\.\d+s")
FRANZ_GO_TRIES = 3
# Begins the reason of a case that is not even started.
NEVER = "never run: "
# Stands for a module of kafka-python's tests that its source package lacks.
SERVICE = """
class SpawnedService:
    def __init__(self, *_):
        pass


ExternalService = SpawnedService
"""


@dataclass(frozen=True)
class Found:
    """The outcome of one case: passed, failed or skipped."""

    case: str
    outcome: str
    why: str = ""
    needs_node: bool = True


def read_left_out(path: Path) -> dict[str, str]:
    """Reads lines of a case and the reason why it may fail."""
    lines = [line.split(maxsplit=1) for line in path.read_text().splitlines() if line and line[0] != "#"]
    return {case: reason for case, reason in lines}


def judge(found: Iterable[Found], left_out: Mapping[str, str]) -> Iterator[Found]:
    """Gives each case its final outcome, and what there is to say about it."""
    for one in found:
        reason = left_out.get(one.case)
        if one.outcome == "failed" and reason:
            yield replace(one, outcome="skipped", why=f"left out: {reason}")
        elif one.outcome == "passed" and reason:
            yield replace(one, why="it is left out, but passes: strike it from the list")
        else:
            yield one


def clean_environment() -> dict[str, str]:
    """Leaves out every variable that could name another server."""
    return {name: os.environ[name] for name in ("PATH", "HOME", "LANG", "TMPDIR") if name in os.environ}


@dataclass(frozen=True)
class Batch:
    """Cases of librdkafka that share a number. Each batch is a process: a case that hangs ends it."""

    number: str
    needs_broker: bool
    scenario: str
    cases: tuple[str, ...]


def read_batches(listing: str) -> list[Batch]:
    """Reads the list of all cases in `test.c`: `_TEST(0001_multiobj, FLAGS, ..., .scenario = "default")`."""
    batches: dict[tuple[str, bool, str], list[str]] = {}
    for entry in listing.split("_TEST(")[1:]:
        found = re.match(r"(\d{4}_\w+),\s*([\w |]+)", entry)
        if found and "MANUAL" not in found[2]:
            scenario = "noautocreate" if "noautocreate" in entry else "default"
            batches.setdefault((found[1][:4], "LOCAL" not in found[2], scenario), []).append(found[1])
    return [Batch(*about, tuple(cases)) for about, cases in batches.items()]


def run_librdkafka(
    binary: Path, builds: Path, folder: Path, left_out: Mapping[str, str], only: list[str]
) -> Iterator[Found]:
    """Runs the tests of librdkafka: those that need a broker, and those that bring a model of one."""
    tests = librdkafka(builds) / "tests"
    batches = read_batches((tests / "test.c").read_text())
    write_topic_tool(builds, folder)
    for scenario in ("default", "noautocreate"):
        creates = scenario == "default"
        with Cluster(
            binary,
            folder / scenario,
            nodes=3,
            auto_create=creates,
            partitions=PARTITIONS,
            byte_limit=LOADED_NODE_BYTES,
        ) as cluster:
            settings = folder / f"{scenario}.conf"
            settings.write_text(f"bootstrap.servers={cluster.servers}\n")

            def run(batch: Batch, settings: Path = settings) -> list[Found]:
                return run_batch(tests, batch, settings, left_out)

            with ThreadPoolExecutor(AT_ONCE) as pool:
                chosen = [batch for batch in batches if not only or set(batch.cases) & set(only)]
                for found in pool.map(run, [batch for batch in chosen if batch.scenario == scenario]):
                    yield from found


def write_topic_tool(builds: Path, folder: Path) -> None:
    """Writes the script that starts the tool of Apache Kafka, whose jars come without it."""
    command = shlex.join([*JAVA, "-cp", class_path(builds, "kafka-tools"), CLASSES["topics"]])
    script = folder / "bin/kafka-topics.sh"
    script.parent.mkdir(parents=True)
    script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    script.chmod(0o755)


def silent_port(batch: Batch) -> AbstractContextManager[object]:
    """Takes the port that must not answer, if the batch needs one.

    The system accepts connections there, and nobody reads from them.
    """
    port = SILENT_PORTS.get(batch.number)
    return socket.create_server(("127.0.0.1", port)) if port else nullcontext()


def run_batch(tests: Path, batch: Batch, settings: Path, left_out: Mapping[str, str]) -> list[Found]:
    never = [left_out[case] for case in batch.cases if left_out.get(case, "").startswith(NEVER)]
    if never:
        return [Found(case, "skipped", never[0]) for case in batch.cases]
    try:
        silent = silent_port(batch)
    except OSError as error:
        return [Found(case, "skipped", f"a port that it needs is taken: {error}") for case in batch.cases]
    with silent:
        return run_process(tests, batch, settings)


def run_process(tests: Path, batch: Batch, settings: Path) -> list[Found]:
    variables = {
        "TESTS": batch.number,
        "TEST_KAFKA_VERSION": KAFKA_VERSION,
        "RDKAFKA_TEST_CONF": str(settings),
        "LD_LIBRARY_PATH": "../src:../src-cpp",
    }
    if batch.number in WITH_TOPIC_TOOL:
        servers = settings.read_text().strip().removeprefix("bootstrap.servers=")
        variables |= {"KAFKA_PATH": str(settings.parent), "BROKERS": servers}
    log = settings.with_name(f"{batch.number}-{'broker' if batch.needs_broker else 'local'}.log")
    with log.open("wb") as output:
        # Without stdbuf, the table at the end is lost if the process aborts.
        started = subprocess.Popen(
            [
                "stdbuf",
                "-oL",
                "./test-runner",
                "-L" if batch.needs_broker else "-l",
                "-Q",
                "-p1",
                "-s",
                batch.scenario,
            ],
            cwd=tests,
            env=clean_environment() | variables,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
        try:
            started.wait(CASE_MAX_S)
        except subprocess.TimeoutExpired:
            started.kill()
            started.wait()
    rows = read_summary(log.read_text(errors="replace"))
    unknown = Found("", "failed", f"the process ended with {started.returncode}")
    return [
        replace(rows.get(case, unknown), case=case, needs_node=batch.needs_broker) for case in batch.cases
    ]


def read_summary(text: str) -> dict[str, Found]:
    """Reads the table at the end: `| 0001_multiobj | PASSED | 1.234s | why |`."""
    plain = re.sub(r"\x1b\[[0-9;]*m", "", text)
    rows = re.findall(r"^\| *(\d{4}_\w+) *\| *([A-Z]+) *\| *[\d.]+s *\|(.*)$", plain, re.MULTILINE)
    outcomes = {"PASSED": "passed", "SKIPPED": "skipped"}
    # The last row of a case counts: a case that takes too long makes the table appear twice.
    return {case: Found(case, outcomes.get(state, "failed"), why.strip()) for case, state, why in rows}


def run_kafka_python(
    binary: Path, builds: Path, folder: Path, _: Mapping[str, str], only: list[str]
) -> Iterator[Found]:
    """Runs the integration tests of kafka-python that need neither TLS nor SASL."""
    source = folder / "source"
    shutil.copytree(kafka_python_source(builds), source)
    # For brokers that the tests start themselves.
    (source / f"servers/{INFERRED_VERSION}/kafka-bin").mkdir(parents=True)
    (source / "test/__init__.py").touch()
    (source / "test/service.py").write_text(SERVICE)
    # They expect a single broker.
    with (
        Cluster(binary, folder / "cluster", nodes=1, partitions=PARTITIONS) as cluster,
        (folder / "pytest.log").open("wb") as log,
    ):
        variables = {"KAFKA_URI": f"kafka://{cluster.kafka[0]}", "KAFKA_VERSION": INFERRED_VERSION}
        files = [f"test/integration/test_{part}_integration.py" for part in ("admin", "consumer", "producer")]
        pytest = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--junit-xml", "found.xml"]
        pytest += ["-k", " or ".join(only)]
        environment = clean_environment() | variables
        subprocess.run([*pytest, *files], cwd=source, env=environment, stdout=log, stderr=log, check=False)
    for case in ET.parse(source / "found.xml").iter("testcase"):
        yield read_testcase(case)


def read_testcase(case: ET.Element) -> Found:
    """Reads one case of a report in JUnit's format."""
    for child in case:
        if child.tag in ("failure", "error", "skipped"):
            outcome = "skipped" if child.tag == "skipped" else "failed"
            return Found(case.get("name", ""), outcome, child.get("message", "").splitlines()[0])
    return Found(case.get("name", ""), "passed")


def run_franz_go(
    binary: Path, builds: Path, folder: Path, left_out: Mapping[str, str], only: list[str]
) -> Iterator[Found]:
    """Runs the tests of franz-go that use the cluster. Each is a process: a case that hangs ends it.

    The other tests need no broker, and some of them dial ports that this script has not opened.
    """
    program, sources = franz_go(builds)
    text = "".join(file.read_text() for file in sorted(sources.glob("*_test.go")))
    tests = re.findall(r"^func (Test\w+)\((.*?)^}", text, re.MULTILINE | re.DOTALL)
    with Cluster(binary, folder / "cluster", nodes=3, byte_limit=LOADED_NODE_BYTES) as cluster:
        # Some cases do not retry while the coordinators of a new cluster load.
        Session(cluster.kafka, versions_of(cluster.kafka[0])).coordinator("first")
        cluster.plimsoll("group", "list")
        environment = clean_environment() | FRANZ_GO_SIZES | {"KGO_SEEDS": cluster.servers}

        def run(case: str) -> list[Found]:
            if left_out.get(case, "").startswith(NEVER):
                return [Found(case, "skipped", left_out[case])]
            command = [
                str(program),
                "-test.v",
                f"-test.run=^({FRANZ_GO_AFTER.get(case, case)}|{case})$",
                f"-test.timeout={FRANZ_GO_CASE_MAX_S}s",
            ]
            log = folder / f"{case}.log"
            for _ in range(FRANZ_GO_TRIES):
                with log.open("wb") as output:
                    subprocess.run(
                        command, cwd=folder, env=environment, stdout=output, stderr=output, check=False
                    )
                if not FRANZ_GO_STOPS_EARLY.search(printed := log.read_text(errors="replace")):
                    break
            return read_go_test(case, printed)

        with ThreadPoolExecutor(AT_ONCE) as pool:
            cases = [case for case, body in tests if "newTestClient(" in body and (not only or case in only)]
            for found in pool.map(run, cases):
                yield from found


def read_go_test(case: str, text: str) -> list[Found]:
    """Reads lines such as `--- PASS: TestGroupETL/range (1.23s)`. Parts of a test are cases of their own."""
    outcomes = {"PASS": "passed", "SKIP": "skipped", "FAIL": "failed"}
    found = re.findall(rf"--- (PASS|SKIP|FAIL): ({case}(?:/\S+)?) \(", text)
    rows = {name: outcomes[word] for word, name in found}
    if case not in rows:
        return [Found(case, "failed", "".join(re.findall(r"^panic: .*", text, re.MULTILINE)[:1]))]
    parts = {name: outcome for name, outcome in rows.items() if name != case}
    if parts and (rows[case] != "failed" or "failed" in parts.values()):
        rows = parts
    return [explain_go_test(name, outcome, text) for name, outcome in rows.items()]


def explain_go_test(name: str, outcome: str, text: str) -> Found:
    """Finds the first message of a test. Lines such as `=== NAME  TestGroupETL/range` say whose they are."""
    blocks = re.findall(rf"^=== \w+ +{re.escape(name)}\n(.*?)(?=^=== |\Z)", text, re.MULTILINE | re.DOTALL)
    said = re.findall(r"^ +\w+_test\.go:\d+: (?!creating |deleting )(.*)", "".join(blocks), re.MULTILINE)
    # After a commit with a stale epoch, a test of the new group protocol passes without checking its records.
    if outcome == "passed" and any("skipping validation" in line for line in said):
        outcome = "skipped"
    return Found(name, outcome, "" if outcome == "passed" else "".join(said[:1])[:200])


Suite = Callable[[Path, Path, Path, Mapping[str, str], list[str]], Iterator[Found]]
SUITES: dict[str, Suite] = {
    "librdkafka-suite": run_librdkafka,
    "kafka-python-suite": run_kafka_python,
    "franz-go-suite": run_franz_go,
}


def run_suite(name: str, binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    """Runs a suite, or `only` these of its cases, and prints a line for each case."""
    folder.mkdir()
    outcomes: Counter[str] = Counter()
    alone = 0
    left_out = read_left_out(HERE / f"left_out/{name}.txt")
    for one in judge(SUITES[name](binary, builds, folder, left_out, only), left_out):
        outcomes[one.outcome] += 1
        alone += one.outcome == "passed" and not one.needs_node
        print(f"{one.outcome:8}  {name} {one.case}  {one.why}".rstrip(), flush=True)
    print(f"{name}: {outcomes['passed']} passed, {alone} of them without a node of ours", flush=True)
    return outcomes
