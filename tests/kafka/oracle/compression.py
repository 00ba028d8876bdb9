"""Probes of topics with a `compression.type`."""

import random

from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from .queues import configure
from .records import fetch
from .session import Session, produce, until
from .transactions import Producer
from .wire import TIME_MS, Fields, batch

TOPIC_RESOURCE = 2
CODECS = ("uncompressed", "gzip", "snappy", "lz4", "zstd")


def create(session: Session, topic: str, codec: str) -> int:
    [leader] = session.create(topic, replicas=1)
    configure(session, TOPIC_RESOURCE, topic, {"compression.type": codec})
    return leader


def compressed(codec: str, values: list[bytes]) -> bytes:
    builder = DefaultRecordBatchBuilder(2, CODECS.index(codec), False, -1, -1, -1, 1 << 30)
    for offset, value in enumerate(values):
        builder.append(offset, TIME_MS + offset, b"key", value, [("header", b"text")])
    return bytes(builder.build())


def stored(session: Session, topic: str, leader: int) -> Fields:
    """The batches of a topic, as a consumer gets them."""
    answer = session.ask("Fetch", fetch(topic, {"fetch_offset": 0}), leader)
    batches = MemoryRecords(answer["responses"][0]["partitions"][0]["records"])
    found = []
    while batches.has_next():
        one = batches.next_batch()
        head = {
            "has_good_checksum": one.validate_crc(),
            "codec": CODECS[one.compression_type],
            "is_transactional": one.is_transactional,
            # A marker of Plimsoll has its number there, which no client reads.
            "sequence": -1 if one.is_control_batch else one.base_sequence,
        }
        content = [] if one.is_control_batch else [(r.offset, r.key, len(r.value), r.headers) for r in one]
        found.append(head | {"content": repr(content)})
    return {"batches": found}


def codecs(session: Session) -> None:
    """Each codec of a producer, in a topic with each codec."""
    for codec in (*CODECS, "producer"):
        topic = f"codec-{codec}"
        leader = create(session, topic, codec)
        for sent in CODECS:
            session.ask("Produce", produce(topic, compressed(sent, [bytes(300)] * 2)), leader)
        session.note(f"Fetch: compression.type={codec}", 12, stored(session, topic, leader))


def old_clients(session: Session) -> None:
    """Zstd came with Produce 7 and Fetch 10."""
    leader = create(session, "old-clients", "zstd")
    session.probe("to a topic with zstd", "Produce", produce("old-clients", batch([b"a"])), leader, [3, 7])
    session.probe("from a topic with zstd", "Fetch", fetch("old-clients", {"fetch_offset": 0}), leader)


def sizes(session: Session) -> None:
    for name, codec, records in [
        ("batch of 2 MB that compresses well", "zstd", batch([bytes(2_000_000)])),
        ("batch that grows to 2 MB", "uncompressed", compressed("zstd", [bytes(2_000_000)])),
        ("batch that does not compress", "gzip", batch([random.Random(1).randbytes(1_048_500)])),
    ]:
        topic = f"sizes-{codec}"
        session.probe_once(name, "Produce", produce(topic, records), create(session, topic, codec))


def retries_and_transactions(session: Session) -> None:
    topic = "compressed-once"
    leader = create(session, topic, "lz4")
    producer = Producer(session, topic)
    producer.init()
    producer.begin(topic)
    for name in ("compressed in a transaction", "repeated compressed batch"):
        answer = session.ask("Produce", producer.records(topic, 0), leader, 11)
        [result] = answer["responses"][0]["partition_responses"]
        # Kafka answers a repeat with the time of its batch, which differs in each run.
        result["log_append_time_ms"] = min(result["log_append_time_ms"], TIME_MS)
        session.note(f"Produce: {name}", 11, answer)
    producer.end(commit=True)
    until("the marker", lambda: len(stored(session, topic, leader)["batches"]) > 1)
    session.note("Fetch: compressed transaction", 12, stored(session, topic, leader))


PROBES = (codecs, old_clients, sizes, retries_and_transactions)
