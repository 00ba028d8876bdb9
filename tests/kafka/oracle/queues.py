"""Probes of share groups."""

import base64
import hashlib
import time
from typing import Any

from kafka.record.memory_records import MemoryRecords

from .consumers import general, joining
from .groups import commit, join
from .session import UNKNOWN_ID, Session, other, until
from .wire import Fields

HEARTBEAT, FETCH, ACKNOWLEDGE = "ShareGroupHeartbeat", "ShareFetch", "ShareAcknowledge"
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
TOPIC, GROUP = 2, 32
# The first offset, the last one, and one answer for all or one for each.
Acknowledgement = tuple[int, int, list[int]]


def settings(kind: int, name: str, values: dict[str, str]) -> Fields:
    configs = [{"name": key, "config_operation": 0, "value": value} for key, value in values.items()]
    return {"resources": [{"resource_type": kind, "resource_name": name, "configs": configs}]}


def configure(session: Session, kind: int, name: str, values: dict[str, str]) -> None:
    """Returns when both nodes have the values."""
    answer = session.ask("IncrementalAlterConfigs", settings(kind, name, values))
    assert answer["responses"][0]["error_code"] == 0, answer
    asked = {"resources": [{"resource_type": kind, "resource_name": name, "configuration_keys": [*values]}]}

    def has_them(node: int) -> bool:
        found = session.ask("DescribeConfigs", asked, node)["results"][0]["configs"]
        return {one["name"]: one["value"] for one in found} == values

    until("the settings", lambda: all(map(has_them, session.connections)))


def deliveries(answer: Fields) -> list[tuple[int, int]]:
    """Each locked offset with its delivery count."""
    partitions = [one for topic in answer["responses"] for one in topic["partitions"]]
    ranges = [one for partition in partitions for one in partition.get("acquired_records", [])]
    return [
        (offset, one["delivery_count"])
        for one in ranges
        for offset in range(one["first_offset"], one["last_offset"] + 1)
    ]


def summary(answer: Fields) -> Fields:
    """Each server cuts its ranges and batches in its own way, and may leave out idle partitions."""
    partitions = [one for topic in answer["responses"] for one in topic["partitions"]]
    codes = {
        name: [one[name] for one in partitions if one.get(name)]
        for name in ("error_code", "acknowledge_error_code")
    }
    kept = {name: answer.get(name) for name in ("error_code", "acquisition_lock_timeout_ms")}
    return kept | {"partitions": codes, "delivered": deliveries(answer)}


class Queue:
    """A topic with one partition and one batch, and a group of the same name that begins at its start."""

    def __init__(self, session: Session, name: str, records: int, more: dict[str, str] | None = None) -> None:
        self.session, self.name = session, name
        [self.leader] = session.create(name)
        self.id, self.coordinator = session.id_of(name), session.coordinator(name)
        configure(session, GROUP, name, {"share.auto.offset.reset": "earliest"} | (more or {}))
        session.write(name, self.leader, [b"job"] * records)

    def probe(self, name: str, api: str, fields: Fields) -> None:
        """Asks the coordinator at each version."""
        for version in self.session.versions(api):
            answer = self.session.ask(api, fields, self.coordinator, version)
            self.session.note(f"{api}: {name}", version, general(answer))

    def offsets(self) -> Fields:
        return {"groups": [{"group_id": self.name, "topics": None}]}

    def wait_for_start(self, offset: int) -> None:
        def is_there() -> bool:
            [group] = self.session.ask("DescribeShareGroupOffsets", self.offsets(), self.coordinator)[
                "groups"
            ]
            return [topic["partitions"][0]["start_offset"] for topic in group["topics"]] == [offset]

        until("the start offset", is_there)


class Worker:
    """A member with its partition."""

    def __init__(self, queue: Queue, name: str = "", version: int = 2) -> None:
        self.queue, self.version, self.session_epoch = queue, version, 0
        digest = hashlib.sha256(f"{queue.name} {name}".encode()).digest()
        member_id = base64.urlsafe_b64encode(digest[:16]).decode().rstrip("=")
        self.names = {"group_id": queue.name, "member_id": member_id}
        self.beat: Fields = self.names | {"member_epoch": 0, "subscribed_topic_names": [queue.name]}
        until("an assignment", self.is_assigned)

    def is_assigned(self) -> bool:
        answer = self.queue.session.ask(HEARTBEAT, self.beat, self.queue.coordinator)
        self.beat["member_epoch"] = answer["member_epoch"]
        return bool(answer["assignment"] and answer["assignment"]["topic_partitions"])

    def ask(self, api: str, *acks: Acknowledgement, **more: Any) -> Fields:  # noqa: ANN401
        batches = [{"first_offset": a, "last_offset": b, "acknowledge_types": kinds} for a, b, kinds in acks]
        partition = {"partition_index": more.pop("partition", 0), "acknowledgement_batches": batches}
        topic = {"topic_id": more.pop("topic_id", self.queue.id), "partitions": [partition]}
        node = more.pop("node", self.queue.leader)
        fields = self.names | {"share_session_epoch": self.session_epoch, "topics": [topic]}
        if api == FETCH:
            fields |= {"max_wait_ms": 300, "min_bytes": 1, "max_records": 500, "batch_size": 500}
        answer = self.queue.session.ask(api, fields | more, node, self.version)
        if not answer["error_code"]:
            self.session_epoch = more.get("share_session_epoch", self.session_epoch) + 1
        return answer

    def note(self, name: str, fields: Fields) -> None:
        self.queue.session.note(name, self.version, fields)

    def probe(self, name: str, api: str, *acks: Acknowledgement, **more: Any) -> None:  # noqa: ANN401
        self.note(f"{api}: {name}", summary(self.ask(api, *acks, **more)))

    def take(self, name: str = "", **more: Any) -> list[int]:  # noqa: ANN401
        """Waits for records, and returns their offsets."""
        answer: Fields = {}

        def has_some() -> bool:
            answer.update(self.ask(FETCH, **more))
            return bool(deliveries(answer))

        until(f"records for {name}", has_some)
        if name:
            self.note(f"{FETCH}: {name}", summary(answer))
        return [offset for offset, _ in deliveries(answer)]

    def leave(self) -> None:
        self.ask(ACKNOWLEDGE, share_session_epoch=-1)
        self.queue.session.ask(HEARTBEAT, self.names | {"member_epoch": -1}, self.queue.coordinator)


def members(session: Session) -> None:
    queue = Queue(session, "queue-members", 1)
    worker = Worker(queue)
    wrong: dict[str, Fields] = {
        "all fields again": {},
        "no group": {"group_id": ""},
        "no member": {"member_id": ""},
        "an unknown member": {"member_id": "stranger"},
        "a later epoch": {"member_epoch": worker.beat["member_epoch"] + 9},
        "epoch -2": {"member_epoch": -2},
        "a join without topics": {"member_epoch": 0, "subscribed_topic_names": []},
        "an unknown member leaves": {"member_id": "stranger", "member_epoch": -1},
    }
    for name, fields in wrong.items():
        queue.probe(name, HEARTBEAT, worker.beat | fields)
    session.probe("another node", HEARTBEAT, worker.beat, other(queue.coordinator))
    described = {"group_ids": [queue.name], "include_authorized_operations": True}
    queue.probe("a member", "ShareGroupDescribe", described)
    queue.probe("a share group", "ConsumerGroupDescribe", described)
    queue.probe("a share group", "DescribeGroups", {"groups": [queue.name]})
    session.probe_once("share groups", "ListGroups", {"types_filter": ["share"]}, queue.coordinator)
    queue.probe("a share group with a member", "DeleteGroups", {"groups_names": [queue.name]})
    worker.take()
    queue.probe("a member leaves", HEARTBEAT, worker.names | {"member_epoch": -1})
    queue.probe("no members", "ShareGroupDescribe", described)
    session.probe_once("a share group", "JoinGroup", join(queue.name), queue.coordinator)
    queue.probe("a share group", "ConsumerGroupHeartbeat", joining(queue.name, "consumer"))
    offset = commit(queue.name, 1, topic=queue.name)
    session.probe_once("a share group", "OffsetCommit", offset, queue.coordinator)
    session.probe_once("a share group", "DeleteGroups", {"groups_names": [queue.name]}, queue.coordinator)
    queue.probe("an unknown group", "ShareGroupDescribe", described)
    queue.probe("an unknown group", "DescribeShareGroupOffsets", queue.offsets())
    session.ask("OffsetCommit", offset, queue.coordinator)
    queue.probe("a consumer group", HEARTBEAT, worker.beat | {"member_epoch": 0})


def acknowledgements(session: Session) -> None:
    for version in session.versions(FETCH):
        queue = Queue(session, f"queue-acks-{version}", 6)
        first, second = Worker(queue, "a", version), Worker(queue, "b", version)
        first.take("a batch comes whole", max_records=2)
        second.probe("all records are locked", FETCH)
        second.probe("a record of another member", ACKNOWLEDGE, (0, 0, [ACCEPT]))
        first.probe("an unknown type", ACKNOWLEDGE, (0, 0, [9]))
        first.probe("too few types", ACKNOWLEDGE, (0, 2, [ACCEPT] * 2))
        first.probe("ranges out of order", ACKNOWLEDGE, (3, 3, [ACCEPT]), (1, 1, [ACCEPT]))
        first.probe("behind the end", ACKNOWLEDGE, (9, 9, [ACCEPT]))
        first.probe("a renewal without its flag", ACKNOWLEDGE, (0, 0, [RENEW]))
        first.probe("each type", ACKNOWLEDGE, (0, 3, [ACCEPT, RELEASE, REJECT, GAP]))
        first.probe("before the start", ACKNOWLEDGE, (0, 0, [ACCEPT]))
        first.probe("twice, with a locked record", ACKNOWLEDGE, (3, 4, [ACCEPT]))
        second.take("a released record")
        second.probe("a right acknowledgement", FETCH, (1, 1, [ACCEPT]))
        second.probe("a wrong acknowledgement", FETCH, (4, 4, [ACCEPT]))
        first.probe("the session ends", ACKNOWLEDGE, share_session_epoch=-1)
        second.take("records of a closed session")


def sessions(session: Session) -> None:
    queue = Queue(session, "queue-sessions", 3)
    worker = Worker(queue)
    for api in (FETCH, ACKNOWLEDGE):
        worker.probe("no session", api, share_session_epoch=5)
        worker.probe("the end of no session", api, share_session_epoch=-1)
        worker.probe("an acknowledgement opens no session", api, (0, 0, [ACCEPT]))
    worker.take("a strict limit", max_records=1, batch_size=1, share_acquire_mode=1)
    worker.probe("a renewal", ACKNOWLEDGE, (0, 0, [RENEW]), is_renew_ack=True)
    nothing = {"max_wait_ms": 0, "min_bytes": 0, "max_bytes": 0, "max_records": 0}
    worker.probe("a renewal", FETCH, (0, 0, [RENEW]), is_renew_ack=True, **nothing)
    configure(session, GROUP, queue.name, {"share.renew.acknowledge.enable": "false"})
    worker.probe("a forbidden renewal", ACKNOWLEDGE, (0, 0, [RENEW]), is_renew_ack=True)
    for api in (FETCH, ACKNOWLEDGE):
        worker.probe("a wrong epoch", api, share_session_epoch=999)
    worker.probe("a second session", FETCH, share_session_epoch=0)
    worker.probe("a record of the first session", ACKNOWLEDGE, (0, 0, [ACCEPT]))
    worker.probe("an unknown topic", FETCH, share_session_epoch=0, topic_id=UNKNOWN_ID)
    worker.probe("an unknown partition", FETCH, share_session_epoch=0, partition=7)
    worker.probe("a follower", FETCH, share_session_epoch=0, node=other(queue.leader))


def poison(session: Session) -> None:
    worker, left, sizes = Worker(Queue(session, "queue-poison", 20)), set(range(20)), []
    while left:
        offsets = worker.take()
        sizes.append(len(offsets))
        worker.ask(ACKNOWLEDGE, *((one, one, [RELEASE if 7 in offsets else ACCEPT]) for one in offsets))
        left -= set(offsets) if 7 not in offsets or offsets == [7] else set()
    worker.note(f"{FETCH}: a poison record", {"sizes": str(sizes), "then": deliveries(worker.ask(FETCH))})


def start_offsets(session: Session) -> None:
    queue = Queue(session, "queue-offsets", 6)
    worker, group = Worker(queue), {"group_id": queue.name}
    worker.take()
    worker.ask(ACKNOWLEDGE, (0, 1, [ACCEPT]))
    worker.ask(ACKNOWLEDGE, (4, 4, [ACCEPT]))
    worker.ask(ACKNOWLEDGE, (5, 5, [RELEASE]))
    queue.wait_for_start(2)

    def describe(name: str, fields: Fields) -> None:
        session.probe(name, "DescribeShareGroupOffsets", fields, queue.coordinator)

    def change(name: str, api: str, topic: str = queue.name, index: int = 0) -> None:
        starts = {"partitions": [{"partition_index": index, "start_offset": 3}]} if api == "Alter" else {}
        fields = group | {"topics": [{"topic_name": topic} | starts]}
        session.probe(name, f"{api}ShareGroupOffsets", fields, queue.coordinator)

    describe("all topics", queue.offsets())
    describe(
        "an unknown topic", {"groups": [group | {"topics": [{"topic_name": "none", "partitions": [0]}]}]}
    )
    change("a member", "Alter")
    change("a member", "Delete")
    worker.leave()
    change("an unknown topic", "Alter", "none")
    change("an unknown partition", "Alter", index=7)
    change("no members", "Alter")
    queue.wait_for_start(3)
    change("an unknown topic", "Delete", "none")
    change("no members", "Delete")
    describe("after a deletion", queue.offsets())


def dead_letters(session: Session) -> None:
    for copies in ("false", "true"):
        name, letters = f"dlq.{copies}", list[Any]()
        [leader] = session.create(name)
        configure(session, TOPIC, name, {"errors.deadletterqueue.group.enable": "true"})
        more = {
            "errors.deadletterqueue.topic.name": name,
            "errors.deadletterqueue.copy.record.enable": copies,
            "share.delivery.count.limit": "2",
        }
        worker = Worker(Queue(session, f"queue-dead-{copies}", 2, more))
        for answers in ((0, 1, [REJECT, RELEASE]), (1, 1, [RELEASE])):
            worker.take()
            worker.ask(ACKNOWLEDGE, answers)
        partition = {"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1 << 20}
        asked = {"replica_id": -1, "topics": [{"topic": name, "partitions": [partition]}]}
        for _ in range(300):
            found = session.ask("Fetch", asked, leader, 11)["responses"][0]["partitions"][0]
            batches = iter(MemoryRecords(found["records"] or b"").next_batch, None)
            letters = [{"value": one.value, "headers": str(one.headers)} for some in batches for one in some]
            if len(letters) >= 2:
                break
            time.sleep(0.1)
        worker.note(f"dead letters: copies {copies}", {"letters": sorted(letters, key=str)})


def wrong_settings(session: Session) -> None:
    for name, value in (
        ("share.auto.offset.reset", "by_duration:P1DT2H"),
        ("share.auto.offset.reset", "by_duration:1h"),
        ("share.delivery.count.limit", "1"),
        ("share.delivery.count.limit", "11"),
        ("share.partition.max.record.locks", "4001"),
        ("share.record.lock.duration.ms", "1000"),
        ("share.isolation.level", "none"),
        ("errors.deadletterqueue.topic.name", "__letters"),
        ("errors.deadletterqueue.topic.name", "letters"),
    ):
        fields = settings(GROUP, "queue-settings", {name: value})
        session.probe_once(f"{name}={value}", "IncrementalAlterConfigs", fields)


PROBES = (members, acknowledgements, sessions, poison, start_offsets, dead_letters, wrong_settings)
