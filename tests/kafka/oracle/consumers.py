"""Probes of the new group protocol, and of groups that change their protocol."""

import struct
from typing import Any

from .groups import commit, committed, join, member_of
from .session import Session, other, until
from .wire import Fields

TOPIC = "shared"
HEARTBEAT, DESCRIBE = "ConsumerGroupHeartbeat", "ConsumerGroupDescribe"
# Version 0 of a classic consumer's subscription, and of an assignment of both partitions.
NAME = struct.pack(f">hih{len(TOPIC)}s", 0, 1, len(TOPIC), TOPIC.encode())
SUBSCRIPTION, ASSIGNMENT = NAME + struct.pack(">i", -1), NAME + struct.pack(">iiii", 2, 0, 1, -1)


def general(value: Any, name: str = "") -> Any:  # noqa: ANN401
    """Leaves out what each server chooses: epochs, the partitions of a member, and the order of members."""
    if name in ("member_epoch", "group_epoch", "assignment_epoch", "generation_id") and value > 0:
        return "positive"
    if name == "partitions" and all(isinstance(one, int) for one in value):
        return len(value)
    if isinstance(value, dict):
        return {key: general(inner, key) for key, inner in value.items()}
    if name == "members":
        value = sorted(value, key=lambda member: (member.get("rack_id") or "", member["member_id"]))
    return [general(one) for one in value] if isinstance(value, list) else value


def probe(
    session: Session, name: str, api: str, fields: Fields, node: int, first: int | None = None
) -> Fields:
    """Sends a request at the versions from `first` on, or at the newest one."""
    answer: Fields = {}
    for version in session.versions(api)[-1:] if first is None else session.versions(api, first):
        answer = session.ask(api, fields, node, version)
        session.note(f"{api}: {name}", version, general(answer))
    return answer


def joining(group: str, member_id: str, **more: object) -> Fields:
    fields = {"rebalance_timeout_ms": 30_000, "subscribed_topic_names": [TOPIC], "topic_partitions": []}
    return (
        {"group_id": group, "member_id": member_id, "member_epoch": 0, "rack_id": member_id} | fields | more
    )


class Member:
    """A member of the new protocol that follows each assignment at once."""

    def __init__(self, session: Session, group: str, member_id: str, **more: object) -> None:
        self.session, self.group, self.id = session, group, member_id
        self.node = session.coordinator(group)
        self.fields = joining(group, member_id, **more)

    @property
    def epoch(self) -> int:
        return int(self.fields["member_epoch"])

    def beat(self) -> int:
        """Sends all fields, and returns the number of its partitions."""
        answer = self.session.ask(HEARTBEAT, self.fields, self.node)
        assert answer["error_code"] == 0, answer
        self.fields["member_epoch"] = answer["member_epoch"]
        if answer["assignment"] is not None:
            self.fields["topic_partitions"] = answer["assignment"]["topic_partitions"]
        return sum(len(topic["partitions"]) for topic in self.fields["topic_partitions"])

    def probe(self, name: str, **changed: object) -> Fields:
        return probe(self.session, name, HEARTBEAT, self.fields | changed, self.node)

    def probe_commit(self, name: str, **changed: object) -> None:
        """Commits one of its own partitions."""
        who = {"member_id": self.id, "generation_id_or_member_epoch": self.epoch} | changed
        index = self.fields["topic_partitions"][0]["partitions"][0]
        answer = self.session.ask("OffsetCommit", commit(self.group, 5, TOPIC, index, **who), self.node, 9)
        code = answer["topics"][0]["partitions"][0]["error_code"]
        self.session.note(f"OffsetCommit: {name}", 9, {"error_code": code})

    def state(self) -> str:
        return str(
            self.session.ask(DESCRIBE, {"group_ids": [self.group]}, self.node)["groups"][0]["group_state"]
        )


def settle(members: list[Member], counts: list[int]) -> None:
    until(
        "a stable group", lambda: [one.beat() for one in members] == counts and members[0].state() == "Stable"
    )


def describe(session: Session, name: str, group: str, node: int) -> None:
    probe(session, name, DESCRIBE, {"group_ids": [group], "include_authorized_operations": True}, node, 0)
    filters: dict[str, Fields] = {
        "all": {},
        "consumer": {"types_filter": ["Consumer"]},
        "classic": {"types_filter": ["classic"]},
        "share or streams": {"types_filter": ["share", "streams"]},
        "stable": {"states_filter": ["STABLE"]},
    }
    found = {}
    for key, fields in filters.items():
        listed = session.ask("ListGroups", fields, node, 5)["groups"]
        found[key.replace(" ", "_")] = [one for one in listed if one["group_id"] == group]
    session.note(f"ListGroups: {name}", 5, found)


def wrong_heartbeats(session: Session) -> None:
    session.create(TOPIC, partitions=2)
    node = session.coordinator("wrong")
    changes: dict[str, Fields] = {
        "empty group id": {"group_id": ""},
        "no topics": {"subscribed_topic_names": None},
        "no rebalance timeout": {"rebalance_timeout_ms": -1},
        "no list of partitions": {"topic_partitions": None},
        "empty instance id": {"instance_id": ""},
        "unknown assignor": {"server_assignor": "sticky"},
        "epoch -2 without an instance id": {"member_epoch": -2},
        "epoch -3": {"member_epoch": -3},
        "unknown group": {"member_epoch": 5},
    }
    for name, changed in changes.items():
        probe(session, name, HEARTBEAT, joining("wrong", "a") | changed, node, 0)
    probe(session, "at another node", HEARTBEAT, joining("wrong", "a"), other(node), 0)
    probe(session, "no member id", HEARTBEAT, joining("wrong", "a") | {"member_id": ""}, node)
    probe(session, "wrong pattern", HEARTBEAT, joining("wrong", "a", subscribed_topic_regex="["), node)
    probe(session, "unknown group", DESCRIBE, {"group_ids": ["wrong"]}, node, 0)
    probe(session, "at another node", DESCRIBE, {"group_ids": ["wrong"]}, other(node), 0)
    describe(session, "group that only keeps offsets", *kept_offsets(session))


def kept_offsets(session: Session) -> tuple[str, int]:
    node = session.coordinator("keeper")
    session.ask("OffsetCommit", commit("keeper", 1, TOPIC), node)
    return "keeper", node


def life_of_a_group(session: Session) -> None:
    """One member joins, a second one takes a partition from it, and both leave."""
    group = "new"
    first = Member(session, group, "a")
    settle([first], [2])
    node, earlier = first.node, first.epoch
    first.probe("member")
    first.probe(
        "nothing has changed", rebalance_timeout_ms=-1, subscribed_topic_names=None, topic_partitions=None
    )
    describe(session, "one member", group, node)
    probe(session, "group of the new protocol", "DescribeGroups", {"groups": [group]}, node)
    probe(session, "members of the new protocol", "DeleteGroups", {"groups_names": [group]}, node)

    second = Member(session, group, "b")
    until("a revocation", lambda: second.beat() == 0 and first.beat() == 1)
    session.note(
        f"{HEARTBEAT}: revocation", 1, {"same_epoch": first.epoch == earlier, "other_has": second.beat()}
    )
    describe(session, "during a revocation", group, node)
    settle([first, second], [1, 1])
    describe(session, "two members", group, node)
    for name, epoch in [("present", first.epoch), ("earlier", earlier), ("later", first.epoch + 1)]:
        first.probe(f"{name} epoch", member_epoch=epoch)
        first.probe_commit(f"{name} epoch, partition from before", generation_id_or_member_epoch=epoch)
        second.probe_commit(f"{name} epoch, new partition", generation_id_or_member_epoch=epoch)
        asked = committed(group, [])
        asked["groups"][0] |= {"member_id": "a", "member_epoch": epoch}
        probe(session, f"{name} epoch", "OffsetFetch", asked, node, 9)
    asked["groups"][0]["member_id"] = "nobody"
    probe(session, "unknown member", "OffsetFetch", asked, node, 9)
    first.probe("unknown member", member_id="nobody")
    first.probe_commit("unknown member of the new protocol", member_id="nobody")
    first.probe_commit("outsider of the new protocol", member_id="", generation_id_or_member_epoch=-1)

    second.probe("leave", member_epoch=-1)
    second.probe("after its leave")
    first.probe("last one leaves", member_epoch=-1)
    describe(session, "all have left", group, node)
    probe(session, "empty group of the new protocol", "DeleteGroups", {"groups_names": [group]}, node)


def static_member(session: Session) -> None:
    group = "new-static"
    first, second = Member(session, group, "a", instance_id="one"), Member(session, group, "b")
    settle([first], [2])
    settle([first, second], [1, 1])
    before = second.epoch, first.fields["topic_partitions"]
    again = Member(session, group, "c", instance_id="one", rack_id="a")
    again.probe("instance id in use")
    first.probe("static member stops", member_epoch=-2)
    settle([again, second], [1, 1])
    after = second.epoch, again.fields["topic_partitions"]
    session.note(f"{HEARTBEAT}: static member after a restart", 1, {"nothing_moved": before == after})
    first.probe("former run of a static member")
    removed = {"group_id": group, "members": [{"member_id": "", "group_instance_id": "one"}]}
    probe(session, "static member of the new protocol", "LeaveGroup", removed, first.node)
    settle([second], [2])


def pattern(session: Session) -> None:
    session.create("match-1", replicas=1)
    session.create("no-match-1", replicas=1)
    fields = {
        "subscribed_topic_names": None,
        "subscribed_topic_regex": r"match-\d",
        "server_assignor": "range",
    }
    member = Member(session, "pattern", "a", **fields)
    settle([member], [1])
    describe(session, "pattern", "pattern", member.node)


def classic_member(session: Session, group: str, node: int, member_id: str = "") -> Fields:
    """Joins the group, and gets its assignment. As the leader, it takes both partitions."""
    protocols = [{"name": "range", "metadata": SUBSCRIPTION}]
    joined = session.ask("JoinGroup", join(group, member_id, protocols=protocols), node, version=3)
    assert joined["error_code"] == 0, joined
    assignments = [{"member_id": one["member_id"], "assignment": ASSIGNMENT} for one in joined["members"]]
    synced = session.ask("SyncGroup", member_of(group, joined, assignments=assignments), node, version=3)
    return joined | {"sync_error_code": synced["error_code"], "assignment_bytes": len(synced["assignment"])}


def change_of_protocol(session: Session) -> None:
    """A member of the new protocol joins a classic group, and leaves it again."""
    group = "changing"
    node = session.coordinator(group)
    old = classic_member(session, group, node)
    describe(session, "classic group", group, node)
    new = Member(session, group, "new")
    new.beat()

    def rejoin(name: str) -> Fields:
        until("a rebalance", lambda: session.ask("Heartbeat", member_of(group, old), node)["error_code"])
        probe(session, name, "Heartbeat", member_of(group, old), node)
        who = {"member_id": old["member_id"], "generation_id_or_member_epoch": old["generation_id"]}
        probe(session, name, "OffsetCommit", commit(group, 3, TOPIC, **who), node)
        joined = classic_member(session, group, node, old["member_id"])
        session.note(f"JoinGroup: {name}", 3, general(joined))
        return joined

    old = rejoin("classic member beside a new one")
    settle([new], [1])
    describe(session, "both protocols", group, node)
    probe(session, "worker in a consumer group", "JoinGroup", join(group, protocol_type="connect"), node)
    new.probe("leaves a classic member behind", member_epoch=-1)
    rejoin("classic member that is left")
    describe(session, "classic again", group, node)

    node = session.coordinator("of-workers")
    session.ask("JoinGroup", join("of-workers", protocol_type="connect"), node, version=3)
    probe(session, "group of workers", HEARTBEAT, joining("of-workers", "a"), node)


PROBES = (wrong_heartbeats, life_of_a_group, static_member, pattern, change_of_protocol)
