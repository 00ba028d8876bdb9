"""Runs the command-line tools of Apache Kafka against a cluster of real processes."""

import contextlib
import json
import re
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer

from applications.program import running
from oracle.apache import JAVA, class_path, wait_for_port
from oracle.groups import commit
from oracle.session import until
from oracle.wire import Connection
from testbed.cluster import Cluster

TOOL_MAX_S = 180
CLASSES = {
    "cluster": "org.apache.kafka.tools.ClusterTool",
    "configs": "org.apache.kafka.tools.ConfigCommand",
    "console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "features": "org.apache.kafka.tools.FeatureCommand",
    "get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "topics": "org.apache.kafka.tools.TopicCommand",
    "transactions": "org.apache.kafka.tools.TransactionsCommand",
}


@dataclass(frozen=True)
class Tools:
    cluster: Cluster
    jars: str

    def run(self, line: str, *expected: str, fails: bool = False) -> str:
        """Runs `kafka-LINE`, and checks that its output matches each pattern."""
        tool, *words = line.split()
        server = ["--bootstrap-server", self.cluster.kafka[0]]
        # Only this tool wants its verb first.
        words = [*words, *server] if tool == "cluster" else [*server, *words]
        command = [
            *JAVA,
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
            "-cp",
            self.jars,
            CLASSES[tool],
            *words,
        ]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TOOL_MAX_S, check=False)
        said = done.stdout + done.stderr
        assert bool(done.returncode) == fails, f"kafka-{line} ended with {done.returncode}: {said}"
        for pattern in expected:
            assert re.search(pattern, said, re.MULTILINE), f"kafka-{line} does not say {pattern}: {said}"
        return said

    def described(self, topic: str) -> dict[str, Any]:
        return dict(json.loads(self.cluster.plimsoll("topic", "describe", topic, "-o", "json"))["topic"])

    def replicas(self, topic: str) -> list[list[int]]:
        return [partition["replicas"] for partition in self.described(topic)["partitions"]]


def topics(tools: Tools) -> None:
    tools.run("topics --create --topic __placed --replica-assignment 3:1,2:3 --config compression.type=lz4")
    tools.run("topics --alter --topic __placed --partitions 3 --replica-assignment 3:1,2:3,1:2")
    assert tools.replicas("__placed") == [[3, 1], [2, 3], [1, 2]]
    said = tools.run("topics --describe --topic __placed", "Configs: compression.type=lz4$")
    [topic_id] = re.findall(r"TopicId: (\S+)", said)
    tools.run(
        f"topics --describe --topic-id={topic_id}", r"Topic: __placed\tPartition: 2\tLeader: 1\tReplicas: 1,2"
    )
    tools.run("topics --create --topic wrong --replica-assignment 1:9", "there is no node 9", fails=True)
    tools.run("topics --create --topic __placed", "Topic '__placed' already exists", fails=True)
    tools.run("topics --delete --topic __placed")
    assert "__placed" not in tools.run("topics --list")


def topic_settings(tools: Tools) -> None:
    tools.cluster.plimsoll("topic", "create", "settings", "--timestamps", "append")
    topic = "configs --entity-type topics --entity-name settings"
    tools.run(f"{topic} --alter --add-config flush.messages=5,retention.ms=0,delete.retention.ms=7")
    tools.run(f"{topic} --describe", " flush.messages=5 ", " retention.ms=0 ", "type=LogAppendTime ")
    described = tools.cluster.plimsoll("topic", "describe", "settings")
    assert ["flush", "ack"] in [line.split() for line in described.splitlines()]
    # What Plimsoll's own command changes must not read back as it was set before.
    tools.cluster.plimsoll(
        "topic", "alter", "settings", "--flush", "os", "--retention", "1s", "--timestamps", "create"
    )
    tools.run(f"{topic} --alter --delete-config delete.retention.ms")
    assert re.findall(r"^  (\S+)", tools.run(f"{topic} --describe"), re.MULTILINE) == ["retention.ms=1000"]


def node_settings(tools: Tools) -> None:
    nodes = "configs --entity-type brokers"
    tools.run(f"{nodes} --describe --all --entity-name 2", " broker.rack=RACK2 ")
    tools.run(f"{nodes} --describe --entity-default", "Default configs")
    tools.run(f"{nodes} --alter --entity-name 3 --add-config leader.replication.throttled.rate=9")
    tools.run(f"{nodes} --describe", r"broker 3 are:\n  leader.replication.throttled.rate=9 ")
    tools.run(f"{nodes} --alter --entity-name 3 --delete-config leader.replication.throttled.rate")
    tools.run(
        f"{nodes} --alter --entity-default --add-config num.io.threads=9",
        "these can be set: .*log.retention.ms",
        fails=True,
    )


def defaults(tools: Tools) -> None:
    """Kafka's tool and our own command change the same defaults."""
    plimsoll, nodes = tools.cluster.plimsoll, "configs --entity-type brokers --entity-default"
    plimsoll("topic", "create", "older")
    tools.run(f"{nodes} --alter --add-config log.retention.ms=3600000")
    plimsoll("topic", "defaults", "set", "--retention-bytes", "1GiB", "--on-pressure", "trim")
    tools.run(f"{nodes} --describe", " log.retention.bytes=1073741824 ")
    tools.run("topics --create --topic inherits")
    tools.run("topics --create --topic for-ever --config retention.ms=-1")
    tools.run("topics --create --topic keys --config cleanup.policy=compact")
    plimsoll("topic", "create", "own", "--retention", "forever")
    plimsoll("topic", "defaults", "unset", "retention", "retention-bytes", "on-pressure")
    tools.run("configs --topic inherits --alter --add-config segment.ms=100000")
    for topic, expected in {
        "older": [None, None, "refuse"],
        "inherits": [3_600_000, 1 << 30, "trim"],
        "for-ever": [None, 1 << 30, "trim"],
        "keys": [None, None, "refuse"],
        "own": [None, 1 << 30, "trim"],
    }.items():
        found = tools.described(topic)
        assert [found[name] for name in ("retention_ms", "retention_bytes", "on_pressure")] == expected, found
    assert "retention" not in tools.run("configs --topic inherits --describe")
    tools.run("configs --group slow --alter --add-config consumer.session.timeout.ms=90000")
    tools.run("configs --entity-type groups --describe", r"slow are:\n  consumer.session.timeout.ms=90000 ")


def replication_factor(tools: Tools) -> None:
    """The steps of Terraform's provider, which sets a minimum before it adds the replicas for it."""
    plan = tools.cluster.folder / "factor.json"

    def change(replicas: list[int], **minimums: int) -> None:
        moves = [{"topic": topic, "partition": 0, "replicas": replicas} for topic in minimums]
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        tools.run(f"reassign-partitions --reassignment-json-file {plan} --execute", "Successfully started")
        until("the moves", lambda: all(tools.replicas(topic) == [replicas] for topic in minimums))
        until(f"{minimums}", lambda: {it: tools.described(it)["min_in_sync"] for it in minimums} == minimums)

    tools.cluster.plimsoll("topic", "create", "usual", "chosen", "--replicas", "1")
    tools.cluster.plimsoll("topic", "create", "flag", "--replicas", "3", "--min-in-sync", "2")
    tools.run("configs --topic chosen --alter --add-config min.insync.replicas=2")
    tools.cluster.plimsoll("produce", "chosen", stdin="one copy is enough so far\n")
    change([1, 2, 3], usual=2, chosen=2)
    change([1, 2], usual=1, chosen=2, flag=2)
    change([1, 2, 3], usual=2)
    change([1], usual=1)
    assert "min.insync" not in tools.run("configs --topic usual --describe")


def offsets_as_a_topic(tools: Tools) -> None:
    """Kafka's own code reads the keys and values."""
    tools.cluster.plimsoll("topic", "create", "watched")
    tools.cluster.plimsoll("produce", "watched", stdin="a\n")
    names = {"group.id": "watched", "client.id": "the-owner"}
    member = Consumer({"bootstrap.servers": tools.cluster.servers, "auto.offset.reset": "earliest", **names})
    member.subscribe(["watched"])
    assert member.poll(TOOL_MAX_S) is not None
    member.commit(asynchronous=False)
    read = "console-consumer --topic __consumer_offsets --from-beginning --timeout-ms 10000"
    read += " --command-property enable.auto.commit=false --formatter org.apache.kafka.tools.consumer"
    tools.run(
        f"{read}.OffsetsMessageFormatter", '"group":"watched","topic":"watched","partition":0.*"offset":1,'
    )
    tools.run(
        f"{read}.GroupMetadataMessageFormatter --command-property group.protocol=consumer",
        '"group":"watched".*"clientId":"the-owner"',
    )
    member.close()
    # Old Java consumers without a group commit under the empty id.
    for address in tools.cluster.kafka:
        with contextlib.closing(Connection(address)) as connection:
            connection.ask("OffsetCommit", 3, commit("", 1, "watched"))
    assert "watched" in tools.cluster.plimsoll("group", "describe", "")
    tools.cluster.plimsoll("group", "delete", "")
    tools.run("topics --describe", "Topic: __consumer_offsets.*cleanup.policy=compact")
    tools.run("transactions find-hanging --broker-id 1")
    tools.run("topics --delete --topic __consumer_offsets", "can only be read", fails=True)


def replica_verification(tools: Tools) -> None:
    tools.cluster.plimsoll("topic", "create", "verified")
    tools.cluster.plimsoll("produce", "verified", stdin="a\nb\n")
    command = [*JAVA, "-cp", tools.jars, "org.apache.kafka.tools.ReplicaVerificationTool", "--time=-2"]
    command += [
        "--broker-list",
        tools.cluster.servers,
        "--topics-include=verified",
        "--report-interval-ms=500",
    ]
    with running(command, tools.cluster.folder / "verification") as tool:
        until("a lag of 0", lambda: any("max lag is 0 " in line for line in tool.lines()))


def reassignment(tools: Tools) -> None:
    """One answer to a follower has at most 4 MiB, so a throttle of 1 kB/s holds this move for an hour."""
    tools.run("topics --create --topic moved --replica-assignment 1")
    tools.cluster.plimsoll("produce", "moved", "--compression", "none", stdin=("x" * 100_000 + "\n") * 100)
    plan = tools.cluster.folder / "plan.json"
    plan.write_text(
        json.dumps({"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [2, 3]}]})
    )
    move = f"reassign-partitions --reassignment-json-file {plan}"
    tools.run(f"{move} --execute --throttle 1000", "Successfully started")
    tools.run("reassign-partitions --list", "moved-0: replicas: 1,2,3. adding: 2,3. removing: 1.")
    tools.run(f"{move} --verify", "moved-0 is still in progress")
    tools.run(f"{move} --execute --additional --throttle 100000000")
    until("the end of the move", lambda: tools.replicas("moved") == [[2, 3]])
    tools.run(f"{move} --verify", "moved-0 is completed", "Clearing broker-level throttles")
    assert "throttled" not in tools.run("configs --entity-type brokers --describe")
    assert "throttled" not in tools.run("topics --describe --topic moved")
    tools.run("leader-election --election-type preferred --all-topic-partitions")


def log_directories(tools: Tools) -> None:
    cluster, second = tools.cluster, tools.cluster.folder / "second"
    tools.run("topics --create --topic relocated --replica-assignment 3:1")
    cluster.plimsoll("produce", "relocated", stdin="one\ntwo\n")
    second.mkdir()
    cluster.stop("spu-3")
    cluster.start_node(2, "--data-dir", str(second))
    cluster.wait_until_online()
    plan = cluster.folder / "directories.json"
    move = f"reassign-partitions --reassignment-json-file {plan}"

    def write_plan(directory: str) -> None:
        target = {"topic": "relocated", "partition": 0, "replicas": [3, 1], "log_dirs": [directory, "any"]}
        plan.write_text(json.dumps({"version": 1, "partitions": [target]}))

    write_plan("/nowhere")
    tools.run(f"{move} --execute", "Failed to alter dir", fails=True)
    write_plan(str(second))
    tools.run(f"{move} --execute", "Successfully started moving log directory")
    until("the end of the move", lambda: "relocated-0-3 completed" in tools.run(f"{move} --verify"))
    assert len(list(second.glob("partitions/*/*.log"))) >= 1
    assert cluster.plimsoll("consume", "relocated", "--from", "earliest", "--until-end") == "one\ntwo\n"


def offsets_and_logs(tools: Tools) -> None:
    tools.cluster.plimsoll("topic", "create", "read")
    tools.cluster.plimsoll("produce", "read", stdin="a\nb\nc\n")
    for when, offset in [("latest", "3"), ("earliest-local", "0"), ("max-timestamp", "[0-2]")]:
        tools.run(f"get-offsets --topic read --time {when}", f"^read:0:{offset}$")
    assert "read:" not in tools.run("get-offsets --topic read --time latest-tiered")
    tools.run("log-dirs --describe --topic-list read", r'"partition":"read-0","size":[1-9]')


def transactions(tools: Tools) -> None:
    tools.cluster.plimsoll("topic", "create", "held")
    settings = {"bootstrap.servers": tools.cluster.servers, "transaction.timeout.ms": 900_000}
    producers = [Producer({**settings, "transactional.id": name}) for name in ("first", "second")]
    for producer in producers:
        producer.init_transactions(TOOL_MAX_S)
        producer.begin_transaction()
        producer.produce("held", b"open")
        assert producer.flush(TOOL_MAX_S) == 0
    partition = "--topic held --partition 0"
    tools.run("transactions list", r"^first\s+\d\s+\d+\s+Ongoing", r"^second\s+\d\s+\d+\s+Ongoing")
    tools.run("transactions describe --transactional-id first", r"\sOngoing\s+900000\s.*\sheld-0")
    tools.run(f"transactions describe-producers {partition}", r"\s0\s*$", r"\s1\s*$")
    assert "held" not in tools.run(f"transactions find-hanging {partition} --max-transaction-timeout 0")
    tools.run("transactions forceTerminateTransaction --transactionalId first")
    tools.run(f"transactions abort {partition} --start-offset 1")
    tools.run(f"transactions describe-producers {partition}", r"\sNone\s*\n.*\sNone\s*$")
    tools.run("transactions list", r"^first\s+\d\s+\d+\s+Empty")


def the_cluster(tools: Tools) -> None:
    tools.run("cluster cluster-id", "^Cluster ID: [0-9a-f]{32}$")
    tools.run("cluster list-endpoints --include-fenced-brokers", r"^3 +127.0.0.1 +\d+ +RACK3 +unfenced")
    tools.run(
        "features describe", r"plimsoll.version.*SupportedMaxVersion: (\d+)\s+FinalizedVersionLevel: \1"
    )
    tools.run("metadata-quorum describe --status", r"^LeaderId: +1$", re.escape(tools.cluster.controllers[0]))
    tools.run("metadata-quorum describe --replication", r"^1\s.*Leader")


def start_without_controllers(tools: Tools) -> None:
    """The first answer of a node waits until it can name the nodes and the topics."""
    cluster = tools.cluster
    cluster.plimsoll("topic", "create", "before")
    cluster.kill("controller-1")
    cluster.kill("spu-1")
    cluster.start_node(0)
    wait_for_port(int(cluster.kafka[0].rpartition(":")[2]), cluster.running["spu-1"], cluster.folder)
    with contextlib.closing(Connection(cluster.kafka[0])) as connection:
        connection.send("Metadata", 12, {"topics": [{"name": "before"}]})
        time.sleep(1)
        cluster.start_controllers()
        answer = connection.receive("Metadata", 12)
    assert answer["brokers"] and answer["topics"][0]["partitions"], answer


CASES: tuple[Callable[[Tools], None], ...] = (
    topics,
    topic_settings,
    node_settings,
    defaults,
    replication_factor,
    offsets_as_a_topic,
    replica_verification,
    reassignment,
    log_directories,
    offsets_and_logs,
    transactions,
    the_cluster,
    start_without_controllers,
)


def run_tools(binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    jars = class_path(builds, "kafka-tools")
    with Cluster(binary, folder, nodes=3, auto_create=False) as cluster:
        for case in (case for case in CASES if not only or case.__name__ in only):
            began, outcome, why = time.monotonic(), "passed", ""
            try:
                case(Tools(cluster, jars))
            except Exception as error:
                outcome, why = "failed", f"{type(error).__name__}: {error}"
            outcomes[outcome] += 1
            print(
                f"{outcome:8}{time.monotonic() - began:6.1f} s  kafka-tools {case.__name__}  {why}".rstrip(),
                flush=True,
            )
    return outcomes
