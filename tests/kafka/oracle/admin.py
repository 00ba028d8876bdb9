"""Probes of topic settings, and of the requests that Kafka's tools send."""

import time
import uuid

from .session import Session, produce, until
from .topics import TOPIC_RESOURCE
from .wire import TIME_MS, Fields, batch

NODE_RESOURCE, LOGGER_RESOURCE, GROUP_RESOURCE = 4, 8, 32
SET, DELETE, APPEND, SUBTRACT = range(4)
FOR_EVER = str(2**63 - 1)
# Each is checked, made and read back, in a topic of its own.
SETTINGS = [
    *("cleanup.policy=", "cleanup.policy=delete,compact", "cleanup.policy=shrink"),
    *("compression.type=gzip", "compression.gzip.level=0", "compression.zstd.level=3"),
    *("flush.messages=500", "flush.ms=0", "local.retention.ms=-2", "remote.storage.enable=true"),
    *("leader.replication.throttled.replicas=0:1, 0:2", "leader.replication.throttled.replicas=all"),
    *("max.message.bytes=100", "max.message.bytes=2147483647", "max.message.bytes=2147483648"),
    *("message.format.version=3.0", "message.timestamp.after.max.ms=1000"),
    *("min.cleanable.dirty.ratio=0.01", "min.compaction.lag.ms=5000", "min.insync.replicas=2"),
    *("retention.bytes=0", "retention.bytes=-5", "retention.ms= 1000 ", f"retention.ms={FOR_EVER}"),
    *("segment.bytes=1000", "segment.bytes=100000", "unclean.leader.election.enable=TRUE"),
]


def topic(name: str, *settings: str, **more: object) -> Fields:
    configs = [dict(zip(("name", "value"), setting.split("="), strict=True)) for setting in settings]
    return {"name": name, "num_partitions": 1, "replication_factor": 1, "configs": configs} | more


def placed(name: str, *nodes: list[int], first: int = 0) -> Fields:
    chosen = [{"partition_index": index, "broker_ids": ids} for index, ids in enumerate(nodes, first)]
    return topic(name, num_partitions=-1, replication_factor=-1, assignments=chosen)


def note(session: Session, api: str, name: str, fields: Fields) -> None:
    session.note(f"{api}: {name}", session.versions(api)[-1], fields)


def create(session: Session, name: str, *topics: Fields) -> bool:
    """Checks a request and then sends it. Returns true if the topic was made."""
    for only_check in (True, False):
        fields = {"topics": list(topics), "timeout_ms": 20_000, "validate_only": only_check}
        [found] = session.ask("CreateTopics", fields)["topics"][:1]
        kept = {field: found[field] for field in ("error_code", "num_partitions", "replication_factor")}
        note(session, "CreateTopics", f"{name}, {'checked' if only_check else 'sent'}", kept)
    if made := found["error_code"] == 0:
        until(name, lambda: all(session.partitions(found["name"], node) for node in session.connections))
    return bool(made)


def described(session: Session, name: str, kind: int = TOPIC_RESOURCE, keys: object = None) -> Fields:
    resource = {"resource_type": kind, "resource_name": name, "configuration_keys": keys}
    found: Fields = session.ask("DescribeConfigs", {"resources": [resource]})["results"][0]
    return found


def own(session: Session, name: str) -> Fields:
    """The settings that a topic has of its own."""
    return {
        one["name"]: one["value"] for one in described(session, name)["configs"] if one["config_source"] == 1
    }


def settings(session: Session) -> None:
    for number, setting in enumerate(SETTINGS):
        if create(session, setting, topic(f"setting-{number}", setting)):
            note(session, "DescribeConfigs", setting, own(session, f"setting-{number}"))
    create(session, "compact with a retention", topic("kept", "cleanup.policy=compact", "retention.ms=9"))
    note(session, "DescribeConfigs", "compact with a retention", own(session, "kept"))
    create(
        session,
        "lags in the wrong order",
        topic("lags", "min.compaction.lag.ms=2", "max.compaction.lag.ms=1"),
    )
    session.create("defaults")
    # An empty list stands for all names. Each has its kind and its default.
    found = described(session, "defaults", keys=[])["configs"]
    note(
        session,
        "DescribeConfigs",
        "defaults",
        {one["name"]: f"{one['config_type']} {one['value']}" for one in found},
    )
    for name, kind, resource in [
        ("invalid name", TOPIC_RESOURCE, "a b"),
        ("node", NODE_RESOURCE, "1"),
        ("other node", NODE_RESOURCE, "2"),
        ("all nodes", NODE_RESOURCE, ""),
        ("loggers", LOGGER_RESOURCE, "1"),
        ("group", GROUP_RESOURCE, "g"),
    ]:
        note(
            session, "DescribeConfigs", name, {"error_code": described(session, resource, kind)["error_code"]}
        )


def creating(session: Session) -> None:
    create(session, "longest name", topic("x" * 249))
    create(session, "heartbeats of Debezium", topic("__debezium-heartbeat.a..b"))
    create(session, "name with a dot", topic("c.d"))
    create(session, "the same with an underscore", topic("c_d"))
    create(session, "default numbers", topic("numbers", num_partitions=-1, replication_factor=-1))
    create(
        session, "setting without a value", topic("null", configs=[{"name": "retention.ms", "value": None}])
    )
    create(session, "twice", topic("twice"), topic("twice"))
    create(session, "chosen nodes", placed("placed", [2, 1], [1, 2]))
    create(session, "chosen nodes and numbers", placed("wrong", [1]) | {"num_partitions": 1})
    create(session, "chosen node that is unknown", placed("wrong", [9]))
    create(session, "chosen node twice", placed("wrong", [1, 1]))
    create(session, "chosen nodes in uneven numbers", placed("wrong", [1], [1, 2]))
    create(session, "chosen nodes from partition 1", placed("wrong", [1], first=1))
    hurried = session.ask("CreateTopics", {"topics": [topic("hurried")], "timeout_ms": 0})["topics"][0]
    note(session, "CreateTopics", "without time", {"error_code": hurried["error_code"]})

    def more(*nodes: list[int]) -> Fields:
        return {"name": "placed", "count": 3, "assignments": [{"broker_ids": ids} for ids in nodes]}

    for name, topics in [
        ("twice", [more([2, 1])] * 2),
        ("too few chosen nodes", [more([2])]),
        ("chosen nodes of too many partitions", [more([2, 1], [2, 1])]),
        ("chosen nodes", [more([2, 1])]),
    ]:
        for only_check in (True, False):
            fields = {"topics": topics, "timeout_ms": 20_000, "validate_only": only_check}
            session.probe_once(f"{name}, {'checked' if only_check else 'sent'}", "CreatePartitions", fields)
    until("the new partition", lambda: len(session.partitions("placed")) == 3)
    nodes = [(one["leader_id"], one["replica_nodes"]) for one in session.partitions("placed")]
    note(session, "Metadata", "chosen nodes", {"nodes": str(nodes)})
    for name, *names in [
        ("invalid name", "a b"),
        ("unknown name with __", "__none"),
        ("twice", "c.d", "c.d"),
    ]:
        fields = {"topics": [{"name": one} for one in names], "timeout_ms": 20_000}
        session.probe(name, "DeleteTopics", fields, versions=session.versions("DeleteTopics", 6))


def altering(session: Session) -> None:
    def alter(name: str, kind: int, resource: str, *edits: tuple[str, int, str | None]) -> None:
        configs = [{"name": key, "config_operation": how, "value": value} for key, how, value in edits]
        resources = [{"resource_type": kind, "resource_name": resource, "configs": configs}]
        for only_check in (True, False):
            fields = {"resources": resources, "validate_only": only_check}
            session.probe_once(
                f"{name}, {'checked' if only_check else 'sent'}", "IncrementalAlterConfigs", fields
            )

    session.create("altered")
    changes: list[tuple[str, list[tuple[str, int, str | None]]]] = [
        ("twice", [("retention.ms", SET, "1"), ("retention.ms", SET, "2")]),
        ("no value", [("retention.ms", SET, None)]),
        ("unknown name deleted", [("no.such.setting", DELETE, None)]),
        ("append to a number", [("retention.ms", APPEND, "1")]),
        ("all policies taken out", [("cleanup.policy", SUBTRACT, "delete")]),
        ("policy appended", [("cleanup.policy", APPEND, "compact")]),
        ("throttled replicas", [("follower.replication.throttled.replicas", SET, "*")]),
        ("large batches", [("max.message.bytes", SET, "20971520"), ("min.insync.replicas", SET, "2")]),
    ]
    for name, edits in changes:
        alter(name, TOPIC_RESOURCE, "altered", *edits)
    until("the changes", lambda: "max.message.bytes" in own(session, "altered"))
    note(session, "DescribeConfigs", "after changes", own(session, "altered"))
    configs = [{"name": "retention.ms", "value": "5000"}]
    replaced = {"resource_type": TOPIC_RESOURCE, "resource_name": "altered", "configs": configs}
    session.probe("all settings", "AlterConfigs", {"resources": [replaced]})
    until("the new settings", lambda: "retention.ms" in own(session, "altered"))
    note(session, "DescribeConfigs", "after all were replaced", own(session, "altered"))
    rate = "leader.replication.throttled.rate"
    alter("throttle", NODE_RESOURCE, "1", (rate, SET, "1000000"))
    alter("throttle deleted", NODE_RESOURCE, "1", (rate, DELETE, None))
    alter("setting of a node", NODE_RESOURCE, "1", ("log.retention.bytes", SET, "-1"))
    alter("default of all nodes", NODE_RESOURCE, "", ("log.retention.bytes", SET, "-1"))


def describing(session: Session) -> None:
    known = session.ask("Metadata", {"topics": [{"name": "placed"}]})["topics"][0]["topic_id"]
    operations = {"include_cluster_authorized_operations": True, "include_topic_authorized_operations": True}
    for name, first, topics in [
        ("twice", 0, [{"name": "known"}] * 2),
        ("id with an empty name", 12, [{"name": "", "topic_id": known}]),
        ("unknown id", 12, [{"name": "", "topic_id": uuid.UUID(int=7)}]),
        ("offsets of groups", 12, [{"name": "__consumer_offsets"}]),
    ]:
        for version in session.versions("Metadata", first):
            found = session.ask(
                "Metadata", {"topics": topics, "allow_auto_topic_creation": False}, version=version
            )["topics"]
            session.note(
                f"Metadata: {name}",
                version,
                {"topics": [{"name": one["name"], "error_code": one["error_code"]} for one in found]},
            )
    session.probe(
        "operations",
        "Metadata",
        {"topics": [{"name": "known"}]} | operations,
        versions=session.versions("Metadata", 8),
    )
    session.probe("operations", "DescribeCluster", {"include_cluster_authorized_operations": True})
    for kind in (2, 3):
        session.probe(
            f"endpoints of kind {kind}",
            "DescribeCluster",
            {"endpoint_type": kind},
            versions=session.versions("DescribeCluster", 1),
        )
    asked = {"topics": [{"topic": "placed", "partitions": [1]}]}
    logs = session.ask("DescribeLogDirs", asked)["results"][0]["topics"]
    note(
        session,
        "DescribeLogDirs",
        "one partition",
        {one["name"]: [it["partition_index"] for it in one["partitions"]] for one in logs},
    )


def moving(session: Session) -> None:
    moves: list[tuple[str, list[int] | None, bool]] = [
        ("unknown node", [1, 9], True),
        ("node twice", [1, 1], True),
        ("no node", [], True),
        ("nothing to cancel", None, True),
        ("the same nodes", [2, 1], True),
        ("fewer nodes although forbidden", [2], False),
    ]
    for name, nodes, may_change in moves:
        topics = [{"name": "placed", "partitions": [{"partition_index": 0, "replicas": nodes}]}]
        fields = {"timeout_ms": 20_000, "allow_replication_factor_change": may_change, "topics": topics}
        session.probe_once(name, "AlterPartitionReassignments", fields)
    elected = session.ask(
        "ElectLeaders", {"election_type": 0, "topic_partitions": None, "timeout_ms": 20_000}
    )
    results = [one for one in elected["replica_election_results"] if one["topic"] == "placed"]
    note(session, "ElectLeaders", "all partitions", {"results": results})


def times(session: Session) -> None:
    def made(name: str, *settings: str) -> None:
        create(session, name, placed(name, [1]) | {"configs": topic(name, *settings)["configs"]})
        until(name, lambda: offset(name, -1)["error_code"] == 0)

    def asking(name: str, *timestamps: int) -> Fields:
        partitions = [{"partition_index": 0, "timestamp": timestamp} for timestamp in timestamps]
        return {"replica_id": -1, "timeout_ms": 20_000, "topics": [{"name": name, "partitions": partitions}]}

    def offset(name: str, timestamp: int) -> Fields:
        found: Fields = session.ask("ListOffsets", asking(name, timestamp))["topics"][0]["partitions"][0]
        return found

    def write(name: str, time_ms: int) -> Fields:
        answer = session.ask("Produce", produce(name, batch([b"a", b"b"], time_ms=time_ms)))
        found: Fields = answer["responses"][0]["partition_responses"][0]
        return found

    made("appended", "message.timestamp.type=LogAppendTime", "message.timestamp.before.max.ms=1")
    before = time.time_ns() // 10**6
    appended = write("appended", TIME_MS)["log_append_time_ms"]
    found = offset("appended", TIME_MS + 1000)
    facts = {"is_now": before <= appended <= time.time() * 1000, "found_at": found["offset"]}
    note(session, "Produce", "LogAppendTime", facts | {"records_have_it": found["timestamp"] == appended})
    made("limited", "message.timestamp.before.max.ms=600000", "message.timestamp.after.max.ms=600000")
    made("unlimited")
    for name, minutes in [("limited", -20), ("limited", 0), ("limited", 20), ("unlimited", 100_000)]:
        code = write(name, before + minutes * 60_000)["error_code"]
        note(session, "Produce", f"{name}, {minutes} minutes from now", {"error_code": code})
    made("special")
    write("special", TIME_MS)
    for timestamp in (-3, -4, -5, -6):
        session.probe(f"special time {timestamp}", "ListOffsets", asking("special", timestamp))
    session.probe_once("partition twice", "ListOffsets", asking("special", -1, -2))


PROBES = (settings, creating, altering, describing, moving, times)
