"""Probes of transactions: their coordinator, their offsets, and what readers see."""

import time

from .groups import committed
from .records import fetch
from .session import Session, other, produce, until
from .wire import Fields, batch

TOPIC, GROUP = "transactions", "transactional"
TIMEOUT_MS = 600_000
TRANSACTIONAL_ID = 1
# The coordinator is not ready, or the last transaction is still ending.
RETRIED = (14, 15, 16, 51)
# The last versions with which a producer keeps its epoch and names its participants first.
OLD_END, OLD_PRODUCE, OLD_COMMIT = 4, 11, 4


class Producer:
    """A transactional id, whose requests go to its coordinator."""

    def __init__(self, session: Session, name: str) -> None:
        self.session, self.name, self.node = session, name, -1
        self.id = self.epoch = -1
        until(f"the coordinator of {name}", self.finds_coordinator)

    def finds_coordinator(self) -> bool:
        fields = {"key": self.name, "key_type": TRANSACTIONAL_ID}
        self.node = self.session.ask("FindCoordinator", fields, version=2)["node_id"]
        return self.node > 0 and self.describe()["error_code"] not in RETRIED

    def describe(self) -> Fields:
        answer = self.session.ask("DescribeTransactions", {"transactional_ids": [self.name]}, self.node)
        return dict(answer["transaction_states"][0])

    def settle(self) -> None:
        until("the markers", lambda: not self.describe()["transaction_state"].startswith("Prepare"))

    def named(self, **more: object) -> Fields:
        return {"transactional_id": self.name, "producer_id": self.id, "producer_epoch": self.epoch, **more}

    def init_fields(self, **more: object) -> Fields:
        return {"transactional_id": self.name, "transaction_timeout_ms": TIMEOUT_MS, **more}

    def init(self, **more: object) -> Fields:
        answer: Fields = {}

        def is_answered() -> bool:
            answer.update(self.session.ask("InitProducerId", self.init_fields(**more), self.node))
            return answer["error_code"] not in RETRIED

        until(f"a producer for {self.name}", is_answered)
        self.id, self.epoch = answer["producer_id"], answer["producer_epoch"]
        return answer

    def partitions(self, *topics: str, **more: object) -> Fields:
        fields = self.named(topics=[{"name": topic, "partitions": [0]} for topic in topics], **more)
        return {f"v3_and_below_{name}": value for name, value in fields.items()}

    def offsets(self, offset: int, topic: str = TOPIC, **more: object) -> Fields:
        partitions = [{"partition_index": 0, "committed_offset": offset, "committed_metadata": "note"}]
        return self.named(group_id=GROUP, topics=[{"name": topic, "partitions": partitions}], **more)

    def records(self, topic: str, sequence: int) -> Fields:
        # Markers have the present time. After old records they would begin a new segment, which ends a fetch.
        producer = {"producer_id": self.id, "epoch": self.epoch, "sequence": sequence}
        records = batch([b"a"], time_ms=int(time.time() * 1000), transactional=True, **producer)
        return produce(topic, records) | {"transactional_id": self.name}

    def begin(self, topic: str = TOPIC) -> None:
        answer = self.session.ask("AddPartitionsToTxn", self.partitions(topic), self.node)
        assert not answer["results_by_topic_v3_and_below"][0]["results_by_partition"][0][
            "partition_error_code"
        ]

    def end(self, *, commit: bool) -> None:
        answer = self.session.ask("EndTxn", self.named(committed=commit), self.node, OLD_END)
        assert not answer["error_code"], answer
        self.settle()

    def probe(self, name: str, api: str, fields: Fields, version: int | None = None) -> Fields:
        return self.session.probe(name, api, fields, self.node, None if version is None else [version])

    def probe_state(self, name: str) -> None:
        self.probe(name, "DescribeTransactions", {"transactional_ids": [self.name]})


def producers(session: Session) -> None:
    session.create(TOPIC)
    producer = Producer(session, "producers")
    keys = {"key": "producers", "coordinator_keys": ["producers"], "key_type": TRANSACTIONAL_ID}
    session.probe(
        "transactional id", "FindCoordinator", keys, versions=session.versions("FindCoordinator", 1)
    )
    producer.probe_state("unknown id")
    for timeout in (0, -1, 2**31 - 1):
        producer.probe(
            f"timeout {timeout}", "InitProducerId", producer.init_fields(transaction_timeout_ms=timeout)
        )
    session.note("InitProducerId: new transactional id", 0, producer.init())
    producer.probe("known transactional id", "InitProducerId", producer.init_fields())
    producer.init()
    producer.probe_state("no transaction yet")
    with_epoch = session.versions("InitProducerId", 3)
    for name, fields in [
        ("next epoch, and its repetition", producer.named()),
        ("fenced epoch", producer.named(producer_epoch=0)),
        ("other producer id", producer.named(producer_id=producer.id + 1000)),
        ("producer id without an epoch", producer.named(producer_epoch=-1)),
    ]:
        session.probe(name, "InitProducerId", producer.init_fields(**fields), producer.node, with_epoch)
    producer.init()
    producer.begin()
    session.note("InitProducerId: during a transaction", 0, producer.init())


def refusals(session: Session) -> None:
    producer = Producer(session, "refusals")
    group_node = session.coordinator(GROUP)

    def probe_all(name: str, node: int, **more: object) -> None:
        session.probe(name, "AddPartitionsToTxn", producer.partitions(TOPIC, **more), node)
        session.probe(name, "AddOffsetsToTxn", producer.named(group_id=GROUP, **more), node)
        session.probe(name, "EndTxn", producer.named(committed=True, **more), node)
        if node == producer.node:
            session.probe(name, "TxnOffsetCommit", producer.offsets(1, TOPIC, **more), group_node)

    probe_all("unknown id", producer.node, producer_id=1 << 40, producer_epoch=0)
    for _ in range(3):
        producer.init()
    probe_all("fenced epoch", producer.node, producer_epoch=0)
    probe_all("other producer id", producer.node, producer_id=producer.id + 1000)
    elsewhere = other(producer.node)
    probe_all("at another node", elsewhere)
    session.probe("transactional id at another node", "InitProducerId", producer.init_fields(), elsewhere)
    session.probe("at another node", "DescribeTransactions", {"transactional_ids": ["refusals"]}, elsewhere)
    session.probe("at another node", "TxnOffsetCommit", producer.offsets(1), other(group_node))
    producer.probe("unknown topic", "AddPartitionsToTxn", producer.partitions("missing"))
    producer.probe("commit without a transaction", "EndTxn", producer.named(committed=True))
    session.probe(
        "without a transaction", "TxnOffsetCommit", producer.offsets(1), group_node, range(OLD_COMMIT + 1)
    )
    producer.probe("abort without a transaction", "EndTxn", producer.named(committed=False))


def endings(session: Session) -> None:
    for version in session.versions("EndTxn"):
        for name, commit in (("commit", True), ("abort", False)):
            producer = Producer(session, f"{name}-{version}")
            producer.init()
            producer.begin()
            producer.probe(name, "EndTxn", producer.named(committed=commit), version)
            producer.settle()
            producer.probe(f"repeated {name}", "EndTxn", producer.named(committed=commit), version)
            producer.probe(f"the opposite of {name}", "EndTxn", producer.named(committed=not commit), version)
            producer.probe_state(f"after {name} at version {version}")


def pending_offsets(session: Session) -> None:
    producer = Producer(session, "offsets")
    producer.init()
    node = session.coordinator(GROUP)
    asked = committed(GROUP, [{"name": TOPIC, "partition_indexes": [0]}])
    stable = session.versions("OffsetFetch", 7)
    for name, offset, commit in (("commit", 5, True), ("abort", 6, False)):
        producer.probe(f"before {name}", "AddOffsetsToTxn", producer.named(group_id=GROUP))
        session.probe(f"before {name}", "TxnOffsetCommit", producer.offsets(offset), node)
        session.probe(f"before {name}", "OffsetFetch", asked, node, stable)
        session.probe(f"stable before {name}", "OffsetFetch", asked | {"require_stable": True}, node, stable)
        producer.end(commit=commit)
        session.probe(f"stable after {name}", "OffsetFetch", asked | {"require_stable": True}, node, stable)
    session.probe_once("adds its group", "TxnOffsetCommit", producer.offsets(7), node)
    session.probe("unknown topic", "TxnOffsetCommit", producer.offsets(7, "missing"), node)
    unknown = producer.offsets(7, generation_id_or_member_epoch=3, member_id="nobody")
    session.probe("unknown member", "TxnOffsetCommit", unknown, node, session.versions("TxnOffsetCommit", 3))
    producer.end(commit=False)


def listing(session: Session) -> None:
    producer = Producer(session, "listed")
    producer.init()
    producer.probe("a partition", "AddPartitionsToTxn", producer.partitions(TOPIC))
    producer.probe_state("open transaction")
    own = {"producer_id_filters": [producer.id]}
    producer.probe("by producer", "ListTransactions", own)
    producer.probe("by state", "ListTransactions", own | {"state_filters": ["Ongoing", "Dead"]})
    producer.probe("other states", "ListTransactions", own | {"state_filters": ["Empty", "Unheard"]})
    producer.probe("only long ones", "ListTransactions", own | {"duration_filter": TIMEOUT_MS}, 1)
    for pattern in ("li.*", "li", "", "(li"):
        producer.probe(
            f"pattern '{pattern}'", "ListTransactions", own | {"transactional_id_pattern": pattern}, 2
        )
    producer.end(commit=False)


def readers(session: Session) -> None:
    topic = "isolated"
    [leader] = session.create(topic)
    producer = Producer(session, "readers")
    producer.init()

    def probe_log(name: str) -> None:
        session.probe(name, "Fetch", fetch(topic, {"fetch_offset": 0}, isolation_level=1), leader)
        ends = [{"name": topic, "partitions": [{"partition_index": 0, "timestamp": -1}]}]
        fields = {"replica_id": -1, "isolation_level": 1, "topics": ends}
        session.probe(name, "ListOffsets", fields, leader, session.versions("ListOffsets", 2))

    session.probe(
        "outside of a transaction", "Produce", producer.records(topic, 0), leader, range(3, OLD_PRODUCE + 1)
    )
    for sequence, (name, commit) in enumerate((("commit", True), ("abort", False))):
        producer.begin(topic)
        session.probe(f"before {name}", "Produce", producer.records(topic, sequence), leader, [OLD_PRODUCE])
        probe_log(f"before {name}")
        producer.end(commit=commit)
        probe_log(f"after {name}")
    producer.init()
    session.probe_once("adds its partition", "Produce", producer.records(topic, 0), leader)
    fenced = producer.records(topic, 1)
    producer.init()
    session.probe("fenced transaction", "Produce", fenced, leader, session.versions("Produce", 3))
    probe_log("after a new producer")


PROBES = (producers, refusals, endings, pending_offsets, listing, readers)
