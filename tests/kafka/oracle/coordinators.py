"""Probes of groups whose coordinator moves."""

from collections.abc import Callable
from functools import partial

from testbed.cluster import Cluster

from .consumers import TOPIC, Member, classic_member, describe, probe, settle
from .groups import commit, member_of
from .session import Session, other, until

# The leaders of these partitions coordinate the groups.
INDEXES = [0, 1, 2, 3]
NOT_COORDINATOR = 16

# Gives all groups to the node that does not coordinate the named one, and returns that node.
Move = Callable[[str], int]


def move_groups(session: Session, cluster: Cluster | None, group: str) -> int:
    """Without a cluster of Plimsoll, the server is Apache Kafka."""
    former = session.coordinator(group)
    node = other(former)
    if cluster:
        for index in INDEXES:
            cluster.reorder("__offsets", index, [node, former])
    else:
        partitions = [{"partition_index": index, "replicas": [node, former]} for index in INDEXES]
        session.ask(
            "AlterPartitionReassignments",
            {"topics": [{"name": "__consumer_offsets", "partitions": partitions}]},
        )

    def has_moved() -> bool:
        if not cluster:
            topics = [{"topic": "__consumer_offsets", "partitions": INDEXES}]
            session.ask(
                "ElectLeaders", {"election_type": 0, "topic_partitions": topics, "timeout_ms": 10_000}
            )
        there = session.ask("OffsetFetch", {"group_id": group, "topics": None}, former, 7)
        return there["error_code"] == NOT_COORDINATOR and session.coordinator(group) == node

    until("the move of the coordinator", has_moved)
    return node


def classic_group(session: Session, move: Move) -> None:
    group = "moving"
    former = session.coordinator(group)
    joined = classic_member(session, group, former)
    member = member_of(group, joined)
    node = move(group)
    probe(session, "at the former coordinator", "Heartbeat", member, former)
    for name, member_id, generation in [
        ("member", joined["member_id"], joined["generation_id"]),
        ("other generation", joined["member_id"], 77),
        ("unknown member", "nobody", joined["generation_id"]),
        ("outsider", "", -1),
    ]:
        fields = commit(group, 3, TOPIC, member_id=member_id, generation_id_or_member_epoch=generation)
        probe(session, f"{name} after a move", "OffsetCommit", fields, node)
    probe(session, "after a move", "Heartbeat", member, node)
    probe(
        session,
        "after a move",
        "SyncGroup",
        member | {"protocol_type": "consumer", "protocol_name": "range"},
        node,
    )
    probe(session, "after a move", "DescribeGroups", {"groups": [group]}, node)
    leave = {"group_id": group, "members": [{"member_id": joined["member_id"]}]}
    probe(session, "after a move", "LeaveGroup", leave, node)
    probe(session, "reset after a move", "OffsetCommit", commit(group, 0, TOPIC), node)
    node = move(group)
    probe(session, "empty after a move", "DescribeGroups", {"groups": [group]}, node)
    probe(session, "empty after a move", "DeleteGroups", {"groups_names": [group]}, node)


def consumer_group(session: Session, move: Move) -> None:
    group = "new-moving"
    member = Member(session, group, "a")
    settle([member], [2])
    node = move(group)
    member.probe("at the former coordinator")
    member.node = node
    member.probe_commit("new protocol after a move")
    member.probe_commit("unknown member of the new protocol after a move", member_id="nobody")
    short = member.probe(
        "after a move", rebalance_timeout_ms=-1, subscribed_topic_names=None, topic_partitions=None
    )
    session.note(
        "ConsumerGroupHeartbeat: epoch after a move", 1, {"same": short["member_epoch"] == member.epoch}
    )
    describe(session, "after a move", group, node)
    member.probe("leave after a move", member_epoch=-1)
    probe(session, "new protocol after a move", "DeleteGroups", {"groups_names": [group]}, node)


def probe_moves(session: Session, cluster: Cluster | None) -> None:
    for run in (classic_group, consumer_group):
        run(session, partial(move_groups, session, cluster))
