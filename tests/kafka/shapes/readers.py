"""Starts the readers, and judges what they print."""

import contextlib
import sys
import time
from collections import Counter
from pathlib import Path

from applications.downloads import KAFKAJS, PLATFORMATIC, SMALL_JAVA, compiled, node_modules
from applications.program import Program, running
from builds import go_program, need, rust_client
from cases import until
from oracle.apache import class_path
from testbed.cluster import Cluster

from .logs import ABORTED, Logs

HERE = Path(__file__).parent
# Time in which a reader at the end of a log would repeat records.
IDLE_S = 3
# These hand aborted records to their application. kafka-go ignores the list of aborted transactions. The
# other one uses only the last entry of each producer, and only if the same answer has its marker.
WITHOUT_ISOLATION = ("kafka-go", "platformatic")
# No other test has these, so each also writes its name into the topic `written`.
WRITERS = ("kafka-go", "platformatic")


def commands(builds: Path) -> dict[str, list[str]]:
    need(kcat="kcat")
    python, go = [sys.executable, "-B", str(HERE / "read.py")], [str(go_program(builds, HERE / "read"))]
    return {
        **dict.fromkeys(("confluent-kafka", "kafka-python", "kcat"), python),
        "confluent-kafka-rust": ["env", f"KAFKA_CLIENT_RUST={rust_client(builds)}", *python],
        **dict.fromkeys(("kafka-go", "franz-go"), go),
        "java": [*SMALL_JAVA, "-cp", compiled(builds, HERE, class_path(builds, "kafka-clients")), "Read"],
        "kafkajs": ["env", f"NODE_PATH={node_modules(builds, KAFKAJS)}", "node", str(HERE / "read.js")],
        "platformatic": [
            "env",
            f"NODE_PATH={node_modules(builds, PLATFORMATIC)}",
            "node",
            str(HERE / "read.js"),
        ],
    }


def mistakes(logs: Logs, client: str, reader: Program) -> dict[str, list[str]]:
    lines = [line for line in reader.lines() if not (client in WITHOUT_ISOLATION and ABORTED in line)]
    read = {topic: [line.split()[1] for line in lines if line.startswith(f"{topic} ")] for topic in logs.left}
    return {topic: words[:20] for topic, words in read.items() if words != logs.left[topic]}


def run_shapes(binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    clients = {name: command for name, command in commands(builds).items() if not only or name in only}
    (folder / "bucket").mkdir(parents=True)
    outcomes: Counter[str] = Counter()
    with contextlib.ExitStack() as stack:
        flags = ["--object-store", f"file://{folder}/bucket"]
        cluster = stack.enter_context(Cluster(binary, folder, nodes=1, node_flags=flags))
        logs = Logs(cluster)
        logs.prepare()
        cluster.plimsoll("topic", "create", "written")
        readers = {
            (name, limit): stack.enter_context(
                running([*command, name, cluster.servers, str(limit), *logs.left], folder / f"{name}-{limit}")
            )
            for name, command in clients.items()
            for limit in (1 << 20, 1)
        }

        def wait() -> None:
            with contextlib.suppress(AssertionError):
                until(
                    "reading", lambda: not any(mistakes(logs, name, it) for (name, _), it in readers.items())
                )
            time.sleep(IDLE_S)

        wait()
        logs.append_to_all("last")
        wait()
        written = cluster.plimsoll("consume", "written", "--from", "earliest", "--until-end").split()
        for (name, limit), reader in readers.items():
            wrong = mistakes(logs, name, reader)
            if name in WRITERS and f"{name}-{limit}" not in written:
                wrong["written"] = written
            outcome = "failed" if wrong else "passed"
            outcomes[outcome] += 1
            print(f"{outcome:18}shapes {name}, limit {limit}  {wrong or ''}".rstrip(), flush=True)
    return outcomes
