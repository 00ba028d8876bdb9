"""Probes of Metadata, and of the requests that create, change and delete topics."""

from .session import Session, until
from .wire import Fields

TOPIC_RESOURCE = 2


def metadata(session: Session) -> None:
    session.create("known")
    for name, topic in [("topic", "known"), ("unknown topic", "missing"), ("invalid name", "a b")]:
        session.probe(name, "Metadata", {"topics": [{"name": topic}], "allow_auto_topic_creation": False})
    session.probe("no topic", "Metadata", {"topics": []}, versions=session.versions("Metadata", 1))
    session.probe("cluster", "DescribeCluster", {})


def create(name: str, **more: object) -> Fields:
    topic = {"name": name, "num_partitions": 1, "replication_factor": 1} | more
    return {"topics": [topic], "timeout_ms": 20_000, "validate_only": True}


def creating(session: Session) -> None:
    def setting(name: str, value: str) -> Fields:
        return create("new", configs=[{"name": name, "value": value}])

    for name, fields in [
        ("good", create("new")),
        ("exists", create("known")),
        ("invalid name", create("a b")),
        ("name of 249 characters", create("x" * 249)),
        ("name of 250 characters", create("x" * 250)),
        ("name that begins with __", create("__mine")),
        ("no partitions", create("new", num_partitions=0)),
        ("no replicas", create("new", replication_factor=0)),
        ("more replicas than nodes", create("new", replication_factor=3)),
        ("unknown setting", setting("no.such.setting", "1")),
        ("retention.ms=1000", setting("retention.ms", "1000")),
        ("retention.ms=abc", setting("retention.ms", "abc")),
        ("retention.ms=-5", setting("retention.ms", "-5")),
        ("compression.type=lz4", setting("compression.type", "lz4")),
        ("message.timestamp.type=LogAppendTime", setting("message.timestamp.type", "LogAppendTime")),
        ("min.cleanable.dirty.ratio=abc", setting("min.cleanable.dirty.ratio", "abc")),
    ]:
        for version in session.versions("CreateTopics"):
            # The answer has the whole configuration, which `settings` compares by name.
            found = session.ask("CreateTopics", fields, version=version)["topics"][0]
            session.note(f"CreateTopics: {name}", version, {"error_code": found["error_code"]})


def changing(session: Session) -> None:
    for name, topic, count in [
        ("more", "known", 2),
        ("as many", "known", 1),
        ("unknown topic", "missing", 2),
    ]:
        topics = [{"name": topic, "count": count, "assignments": None}]
        session.probe(
            name, "CreatePartitions", {"topics": topics, "timeout_ms": 20_000, "validate_only": True}
        )

    def delete(topic: str) -> Fields:
        return {"topic_names": [topic], "topics": [{"name": topic}], "timeout_ms": 20_000}

    session.probe("unknown topic", "DeleteTopics", delete("missing"))
    session.create("deleted")
    session.probe_once("topic", "DeleteTopics", delete("deleted"))


def settings(session: Session) -> None:
    """A setting must read back as it was set."""
    resource = {"resource_type": TOPIC_RESOURCE, "resource_name": "known"}

    def read(name: str) -> Fields:
        answer = session.ask("DescribeConfigs", {"resources": [resource | {"configuration_keys": [name]}]})
        found = answer["results"][0]["configs"][0]
        return {field: found[field] for field in ("value", "config_source", "config_type", "documentation")}

    def alter(*configs: tuple[str, str]) -> Fields:
        changes = [{"name": name, "config_operation": 0, "value": value} for name, value in configs]
        return {"resources": [resource | {"configs": changes}]}

    version = session.versions("DescribeConfigs")[-1]
    for number, (name, value) in enumerate(
        [
            ("retention.bytes", "100000000"),
            ("min.insync.replicas", "2"),
            ("max.message.bytes", "2000000"),
            ("flush.messages", "1"),
            ("delete.retention.ms", "1000"),
        ]
    ):
        # Another setting changes with it. When that one shows, the node knows the change.
        mark = str(10**13 + number)
        session.probe_once(name, "IncrementalAlterConfigs", alter((name, value), ("retention.ms", mark)))
        until("the change", lambda: read("retention.ms")["value"] == mark)  # noqa: B023
        session.note(f"DescribeConfigs: {name}", version, read(name))
    missing = resource | {"resource_name": "missing", "configuration_keys": None}
    session.probe("unknown topic", "DescribeConfigs", {"resources": [missing]})


PROBES = (metadata, creating, changing, settings)
