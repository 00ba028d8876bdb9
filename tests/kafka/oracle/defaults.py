"""Probes of the cluster's defaults for topics, and of the settings of groups."""

from .admin import DELETE, GROUP_RESOURCE, NODE_RESOURCE, SET, create, described, note, topic
from .session import Session, until
from .topics import TOPIC_RESOURCE
from .wire import Fields


def alter(session: Session, kind: int, resource: str, name: str, value: str | None) -> None:
    configs = [{"name": name, "config_operation": DELETE if value is None else SET, "value": value}]
    fields = {"resources": [{"resource_type": kind, "resource_name": resource, "configs": configs}]}
    session.probe_once(f"{name}={value} for '{resource}'", "IncrementalAlterConfigs", fields)


def read(session: Session, kind: int, resource: str, name: str) -> Fields:
    [found] = described(session, resource, kind, [name])["configs"]
    return {field: found[field] for field in ("value", "config_source")}


def of_topics(session: Session) -> None:
    name, default, long = "retention.ms", "log.retention.ms", str(10**13)

    def probe(case: str, kind: int, resource: str, key: str) -> None:
        note(session, "DescribeConfigs", case, read(session, kind, resource, key))

    alter(session, NODE_RESOURCE, "", default, long)
    until("the default", lambda: read(session, NODE_RESOURCE, "1", default)["value"] == long)
    probe("default of the cluster", NODE_RESOURCE, "", default)
    probe("default at a node", NODE_RESOURCE, "1", default)
    probe("default for an older topic", TOPIC_RESOURCE, "defaults", name)
    create(session, "with the default", topic("inherits"))
    probe("inherited default", TOPIC_RESOURCE, "inherits", name)
    create(session, "against the default", topic("overrides", f"{name}=-1"))
    probe("overridden default", TOPIC_RESOURCE, "overrides", name)
    alter(session, TOPIC_RESOURCE, "overrides", name, None)
    until("the change", lambda: read(session, TOPIC_RESOURCE, "overrides", name)["value"] == long)
    probe("back to the default", TOPIC_RESOURCE, "overrides", name)
    alter(session, NODE_RESOURCE, "", default, None)


def of_groups(session: Session) -> None:
    name = "consumer.session.timeout.ms"
    note(session, "DescribeConfigs", "group without settings", read(session, GROUP_RESOURCE, "set", name))
    for key, value in [(name, "50000"), (name, "soon"), (name, "5"), ("no.such.setting", "1")]:
        alter(session, GROUP_RESOURCE, "set", key, value)
    alter(session, GROUP_RESOURCE, "", name, "50000")
    until("the setting", lambda: read(session, GROUP_RESOURCE, "set", name)["value"] == "50000")
    note(session, "DescribeConfigs", "setting of a group", read(session, GROUP_RESOURCE, "set", name))
    session.probe("metrics of clients", "ListConfigResources", {}, versions=[0])
    for kind in (GROUP_RESOURCE, 77):
        session.probe_once(f"kind {kind}", "ListConfigResources", {"resource_types": [kind]})
    listed = session.ask("ListConfigResources", {"resource_types": []})["config_resources"]
    some = [
        f"{it['resource_type']} {it['resource_name']}"
        for it in listed
        if it["resource_name"] in ("1", "set", "known")
    ]
    note(session, "ListConfigResources", "all kinds", {"some": some})

    name, node = "consumer.heartbeat.interval.ms", session.coordinator("set")
    alter(session, GROUP_RESOURCE, "set", name, "7000")
    member = {"group_id": "set", "member_id": "m", "member_epoch": 0, "rebalance_timeout_ms": 60_000}
    joins = {**member, "subscribed_topic_names": ["known"], "topic_partitions": []}
    until(
        "the interval",
        lambda: session.ask("ConsumerGroupHeartbeat", joins, node)["heartbeat_interval_ms"] == 7000,
    )


PROBES = (of_topics, of_groups)
