"""Probes of committed offsets and of classic groups."""

import struct

from .session import Session, other, until
from .wire import Connection, Fields

TOPIC = "read"
# Version 0 of a consumer's subscription: one topic, and no user data.
SUBSCRIPTION = struct.pack(f">hih{len(TOPIC)}si", 0, 1, len(TOPIC), TOPIC.encode(), -1)


def commit(group: str, offset: int, topic: str = TOPIC, partition: int = 0, **member: object) -> Fields:
    partitions = [{"partition_index": partition, "committed_offset": offset, "committed_metadata": "note"}]
    return {"group_id": group, "topics": [{"name": topic, "partitions": partitions}], **member}


def committed(group: str, topics: list[Fields] | None) -> Fields:
    """Has the fields of the old versions and of the new ones."""
    return {"group_id": group, "topics": topics, "groups": [{"group_id": group, "topics": topics}]}


def offsets(session: Session) -> None:
    session.create(TOPIC, partitions=2)
    node = session.coordinator("simple")
    both = [{"name": TOPIC, "partition_indexes": [0, 1]}]
    session.probe("group", "FindCoordinator", {"key": "simple", "coordinator_keys": ["simple"]})
    session.probe("unknown group", "OffsetFetch", committed("simple", both), node)
    for name, fields in [
        ("without members", commit("simple", 9)),
        ("unknown topic", commit("simple", 9, topic="missing")),
        ("unknown partition", commit("simple", 9, partition=7)),
        ("unknown member", commit("simple", 1, generation_id_or_member_epoch=4, member_id="nobody")),
    ]:
        session.probe(name, "OffsetCommit", fields, node)
    session.probe("at another node", "OffsetCommit", commit("simple", 1), other(node))
    session.probe("named partitions", "OffsetFetch", committed("simple", both), node)
    session.probe(
        "all partitions", "OffsetFetch", committed("simple", None), node, session.versions("OffsetFetch", 2)
    )
    session.probe("at another node", "OffsetFetch", committed("simple", both), other(node))
    session.probe("without members", "DescribeGroups", {"groups": ["simple"]}, node)
    for offset in (-1, -2):
        session.ask("OffsetCommit", commit("simple", 9), node)
        session.probe(f"offset {offset}", "OffsetCommit", commit("simple", offset), node)
        session.probe(f"after a commit of {offset}", "OffsetFetch", committed("simple", both), node)

    session.ask("OffsetCommit", commit("simple", 9, partition=1), node)
    first = [{"name": TOPIC, "partitions": [{"partition_index": 0}]}]
    session.probe("without members", "OffsetDelete", {"group_id": "simple", "topics": first}, node)
    session.probe(
        "unknown group", "OffsetDelete", {"group_id": "none", "topics": first}, session.coordinator("none")
    )
    session.probe("at another node", "DeleteGroups", {"groups_names": ["simple"]}, other(node))
    session.probe_once("without members", "DeleteGroups", {"groups_names": ["simple"]}, node)
    session.probe("unknown group", "DeleteGroups", {"groups_names": ["simple"]}, node)
    session.probe("unknown group", "DescribeGroups", {"groups": ["simple"]}, node)


def join(group: str, member_id: str = "", **more: object) -> Fields:
    timeouts = {"session_timeout_ms": 30_000, "rebalance_timeout_ms": 30_000}
    protocols = [{"name": "range", "metadata": SUBSCRIPTION}]
    return (
        {"group_id": group, "member_id": member_id, "protocol_type": "consumer", "protocols": protocols}
        | timeouts
        | more
    )


def member_of(group: str, joined: Fields, **more: object) -> Fields:
    return {
        "group_id": group,
        "member_id": joined["member_id"],
        "generation_id": joined["generation_id"],
        **more,
    }


def sync(group: str, joined: Fields, **more: object) -> Fields:
    assignments = [{"member_id": member["member_id"], "assignment": b"part"} for member in joined["members"]]
    return member_of(
        group, joined, assignments=assignments, protocol_type="consumer", protocol_name="range", **more
    )


def first_member(session: Session, group: str, node: int) -> Fields:
    given = session.ask("JoinGroup", join(group), node)["member_id"]
    joined = session.ask("JoinGroup", join(group, given), node)
    assert joined["error_code"] == 0, joined
    return joined


def joining(session: Session) -> None:
    """The first member of a group, at each version."""
    for version in session.versions("JoinGroup"):
        group = f"join-{version}"
        node = session.coordinator(group)
        joined = session.probe("new member", "JoinGroup", join(group), node, [version])
        if joined["error_code"]:
            session.probe(
                "with the id that it got", "JoinGroup", join(group, joined["member_id"]), node, [version]
            )
    node = session.coordinator("refused")
    for name, fields in [
        ("unknown member", join("refused", "nobody")),
        ("no protocols", join("refused", protocols=[])),
    ]:
        session.probe(name, "JoinGroup", fields, node)
    session.probe("at another node", "JoinGroup", join("refused"), other(node))


def life_of_a_group(session: Session) -> None:
    """One member joins and reads, a second one joins, and both leave."""
    group = "life"
    node = session.coordinator(group)
    joined = first_member(session, group, node)
    member = member_of(group, joined)
    session.probe("leader", "SyncGroup", sync(group, joined), node)
    session.probe("one member", "DescribeGroups", {"groups": [group]}, node)
    changes: dict[str, Fields] = {
        "member": {},
        "unknown member": {"member_id": "nobody"},
        "other generation": {"generation_id": 77},
    }
    for name, changed in changes.items():
        asking = member | changed
        session.probe(name, "Heartbeat", asking, node)
        who = {"generation_id_or_member_epoch": asking["generation_id"], "member_id": asking["member_id"]}
        session.probe(f"{name} of a stable group", "OffsetCommit", commit(group, 3, **who), node)
        if changed:
            session.probe(name, "SyncGroup", sync(group, joined) | changed, node)
    session.probe("at another node", "Heartbeat", member, other(node))
    session.probe("at another node", "SyncGroup", sync(group, joined), other(node))
    session.probe("outsider of a stable group", "OffsetCommit", commit(group, 1), node)
    session.probe("other protocol type", "JoinGroup", join(group, protocol_type="connect"), node)
    session.probe("with members", "DeleteGroups", {"groups_names": [group]}, node)
    topics = [{"name": TOPIC, "partitions": [{"partition_index": 0}]}]
    session.probe("topic that a member reads", "OffsetDelete", {"group_id": group, "topics": topics}, node)

    second, version = Connection(session.addresses[node]), session.versions("JoinGroup")[-1]
    second.send("JoinGroup", version, join(group, second.ask("JoinGroup", version, join(group))["member_id"]))
    until("a rebalance", lambda: session.ask("Heartbeat", member, node)["error_code"])
    session.probe("during a rebalance", "Heartbeat", member, node)
    session.probe_once("leader in a rebalance", "JoinGroup", join(group, member["member_id"]), node)
    follower = second.receive("JoinGroup", version)
    session.note("JoinGroup: second member", version, follower)
    second.close()

    def leave(member_id: str) -> Fields:
        return {"group_id": group, "member_id": member_id, "members": [{"member_id": member_id}]}

    session.probe("unknown member", "LeaveGroup", leave("nobody"), node)
    session.probe("at another node", "LeaveGroup", leave(member["member_id"]), other(node))
    session.probe("member", "LeaveGroup", leave(follower["member_id"]), node, [0])
    session.probe_once("member", "LeaveGroup", leave(member["member_id"]), node)
    session.probe("all have left", "DescribeGroups", {"groups": [group]}, node)


def static_member(session: Session) -> None:
    """A member with an instance id restarts. The group must not rebalance."""
    group, instance = "static", {"group_instance_id": "one"}
    node = session.coordinator(group)
    joined = session.probe_once("static member", "JoinGroup", join(group, **instance), node)
    session.ask("SyncGroup", sync(group, joined, **instance), node)
    again = session.probe_once("static member after a restart", "JoinGroup", join(group, **instance), node)
    session.probe_once("static member after a restart", "SyncGroup", sync(group, again, **instance), node)
    former = member_of(group, joined, **instance)
    session.probe(
        "former run of a static member", "Heartbeat", former, node, session.versions("Heartbeat", 3)
    )


def other_kinds(session: Session) -> None:
    """A group whose members are no consumers, from its first member until after its last one."""
    group = "workers"
    node = session.coordinator(group)
    joined = session.ask("JoinGroup", join(group, protocol_type="connect"), node, version=3)
    asked = {"groups": [group], "include_authorized_operations": True}
    until("the group", lambda: session.ask("DescribeGroups", asked, node)["groups"][0]["members"])
    session.probe_once("before the assignment", "DescribeGroups", asked, node)
    synced = sync(group, joined) | {"protocol_type": "connect"}
    changes: list[tuple[str, Fields]] = [
        ("other protocol type", {"protocol_type": "consumer"}),
        ("other protocol", {"protocol_name": "sticky"}),
        ("worker", {}),
        ("again, without names", {"protocol_type": None, "protocol_name": None}),
    ]
    for name, changed in changes:
        session.probe_once(name, "SyncGroup", synced | changed, node)
    session.ask("LeaveGroup", {"group_id": group, "member_id": joined["member_id"]}, node, version=0)
    session.probe_once("no members and no offsets", "DescribeGroups", asked, node)
    session.probe_once("no members and no offsets", "DeleteGroups", {"groups_names": [group]}, node)


def unusual_requests(session: Session) -> None:
    both = [{"name": TOPIC, "partition_indexes": [0, 1]}]
    for name, group in [("empty id", ""), ("id of 255 bytes", "x" * 255), ("id of 5000 bytes", "x" * 5000)]:
        node = session.ask("FindCoordinator", {"key": group}, version=2)["node_id"]
        session.probe_once(name, "OffsetCommit", commit(group, 9), node)
        session.probe(name, "OffsetFetch", committed(group, both), node, [7])
        session.probe_once(name, "JoinGroup", join(group), node)
        deleted = session.ask("DeleteGroups", {"groups_names": [group]}, node)["results"][0]
        session.note(f"DeleteGroups: {name}", 2, {"error_code": deleted["error_code"]})
    node = session.coordinator("absent")
    stranger = commit("absent", 1, generation_id_or_member_epoch=4, member_id="nobody")
    session.probe("member of an unknown group", "OffsetCommit", stranger, node, [8, 9])
    session.probe_once("session of 1 s", "JoinGroup", join("absent", session_timeout_ms=1000), node)

    session.create("unread")
    node = session.coordinator("reader")
    session.ask("OffsetCommit", commit("reader", 1, topic="unread"), node)
    session.ask("SyncGroup", sync("reader", first_member(session, "reader", node)), node)
    topics = [{"name": "unread", "partitions": [{"partition_index": 0}]}]
    session.probe(
        "topic that no member reads", "OffsetDelete", {"group_id": "reader", "topics": topics}, node
    )


PROBES = (offsets, joining, life_of_a_group, static_member, other_kinds, unusual_requests)
