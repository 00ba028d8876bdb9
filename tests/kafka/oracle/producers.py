"""Probes of producers that return, of unusual batches, and of quotas."""

import struct
import time

from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.util import calc_crc32c

from .records import fetch
from .session import Session, produce, until
from .wire import TIME_MS, Fields, batch

GZIP = 1
PRODUCE, FETCH = "producer_byte_rate", "consumer_byte_rate"
EXACT, DEFAULT, ANY = 0, 1, 2

# The name of each type of an entity. `None` is the default.
Entity = dict[str, str | None]


def returning(session: Session) -> None:
    """The log has no record of a producer any more."""
    [leader] = session.create("returning")
    fields = {"transactional_id": None, "transaction_timeout_ms": 1000}
    until("a producer id", lambda: session.ask("InitProducerId", fields)["error_code"] == 0)
    first, second = (session.ask("InitProducerId", fields)["producer_id"] for _ in range(2))
    session.write("returning", leader, [b"a", b"b"], producer_id=first, epoch=0, sequence=0)
    topics = [{"name": "returning", "partitions": [{"partition_index": 0, "offset": 2}]}]
    session.ask("DeleteRecords", {"topics": topics, "timeout_ms": 10_000}, leader)

    def request(producer_id: int, sequence: int) -> Fields:
        return produce("returning", batch([b"a"], producer_id=producer_id, epoch=0, sequence=sequence))

    session.probe_once("producer returns to an emptied log", "Produce", request(first, 2), leader)
    session.probe_batch("unknown producer on an emptied log", request(second, 5), leader)
    session.probe_once("unknown producer repeats its batch", "Produce", request(second, 5), leader)
    session.probe_once("unknown producer leaves a gap", "Produce", request(second, 9), leader)
    session.probe("empty transactional id", "InitProducerId", {**fields, "transactional_id": ""})


def zeros_in_gzip(size: int) -> bytes:
    builder = DefaultRecordBatchBuilder(2, GZIP, False, -1, -1, -1, 1 << 30)
    builder.append(0, TIME_MS, None, bytes(size), [])
    return bytes(builder.build())


def with_attributes(records: bytes, attributes: int) -> bytes:
    checked = struct.pack(">h", attributes) + records[23:]
    return records[:17] + struct.pack(">I", calc_crc32c(checked)) + checked


def unusual_batches(session: Session) -> None:
    """Only the codes are compared: after a difference, the offsets would differ, too."""
    [leader] = session.create("unusual", replicas=1)
    good = batch([b"a", b"b"])
    for name, records in [
        ("cut batch", good[:-3]),
        ("base offset 5", struct.pack(">q", 5) + good[8:]),
        ("time of next year", batch([b"a"], time_ms=int(time.time() + 366 * 86_400) * 1000)),
        ("flag for the append time", with_attributes(good, 8)),
        ("batch of 1,048,588 bytes", batch([bytes(1_048_516)])),
        ("20 MB of zeros in gzip", zeros_in_gzip(20_000_000)),
        ("70 MB of zeros in gzip", zeros_in_gzip(70_000_000)),
    ]:
        answer = session.ask("Produce", produce("unusual", records), leader)
        code = answer["responses"][0]["partition_responses"][0]["error_code"]
        session.note(f"Produce: {name}", session.versions("Produce")[-1], {"error_code": code})
    # The node does not get as far as the checksum.
    huge = good[:8] + struct.pack(">i", 40_000_000) + good[12:] + bytes(40_000_012 - len(good))
    session.probe("batch of 40 MB", "Produce", produce("unusual", huge), leader, [3, 11])


def alter(entity: Entity, *, validate_only: bool = False, **limits: float | None) -> Fields:
    """A limit of `None` is removed."""
    named = [{"entity_type": kind, "entity_name": name} for kind, name in entity.items()]
    ops = [{"key": key, "value": value or 0.0, "remove": value is None} for key, value in limits.items()]
    return {"entries": [{"entity": named, "ops": ops}], "validate_only": validate_only}


def change(session: Session, entity: Entity, **limits: float | None) -> None:
    answer = session.ask("AlterClientQuotas", alter(entity, validate_only=False, **limits))
    assert answer["entries"][0]["error_code"] == 0, answer


def described(
    session: Session, *filters: tuple[str, int, str | None], strict: bool = False, node: int = 1
) -> Fields:
    """The answer, with its entries as texts: their order is free."""
    components = [{"entity_type": kind, "match_type": how, "match": name} for kind, how, name in filters]
    answer = session.ask("DescribeClientQuotas", {"components": components, "strict": strict}, node)

    def text(entry: Fields) -> str:
        names = sorted(f"{part['entity_type']}={part['entity_name']}" for part in entry["entity"])
        return " ".join(names + sorted(f"{limit['key']}={limit['value']}" for limit in entry["values"]))

    return {**answer, "entries": answer["entries"] and [text(entry) for entry in answer["entries"]]}


def await_quotas(session: Session, count: int) -> None:
    nodes = session.connections
    until("the quotas", lambda: all(len(described(session, node=n)["entries"]) == count for n in nodes))


def changing_quotas(session: Session) -> None:
    app: Entity = {"user": "app"}
    for name, entity, limits in [
        ("only validated", {"user": "validated"}, {PRODUCE: 5.0}),
        ("limit of 0", app, {PRODUCE: 0.0}),
        ("negative limit", app, {FETCH: -1.0}),
        ("fraction", app, {PRODUCE: 1.5}),
        ("unknown limit", app, {"bytes": 1.0}),
        ("unknown entity type", {"group": "g"}, {PRODUCE: 1.0}),
        ("no entity", {}, {PRODUCE: 1.0}),
        ("byte rate of an address", {"ip": "127.0.0.1"}, {PRODUCE: 1.0}),
        ("removal of a limit that is not set", app, {PRODUCE: None, "request_percentage": None}),
        ("request_percentage", app, {"request_percentage": 50.0}),
        ("connection_creation_rate", {"ip": "127.0.0.1"}, {"connection_creation_rate": 50.0}),
        ("name *", {"user": "*"}, {PRODUCE: 1.0}),
    ]:
        session.probe(name, "AlterClientQuotas", alter(entity, validate_only=True, **limits))  # type: ignore[arg-type]

    entities: list[Entity] = [app, {"user": None}, {"client-id": "c"}, {"user": "app", "client-id": None}]
    change(session, app, producer_byte_rate=2e9, consumer_byte_rate=3e9)
    change(session, app, consumer_byte_rate=None)
    for entity in entities[1:]:
        change(session, entity, consumer_byte_rate=1e9)
    await_quotas(session, len(entities))
    filters: list[tuple[str, list[tuple[str, int, str | None]]]] = [
        ("no filter", []),
        ("one user", [("user", EXACT, "app")]),
        ("user without a quota", [("user", EXACT, "other")]),
        ("default user", [("user", DEFAULT, None)]),
        ("any user", [("user", ANY, None)]),
        ("any client id", [("client-id", ANY, None)]),
        ("user and default client id", [("user", EXACT, "app"), ("client-id", DEFAULT, None)]),
        ("any address", [("ip", ANY, None)]),
        ("address and user", [("ip", ANY, None), ("user", ANY, None)]),
        ("type twice", [("user", ANY, None), ("user", DEFAULT, None)]),
        ("unknown type", [("group", ANY, None)]),
        ("exact without a name", [("user", EXACT, None)]),
    ]
    version = session.versions("DescribeClientQuotas")[-1]
    for name, parts in filters:
        session.note(f"DescribeClientQuotas: {name}", version, described(session, *parts))
        session.note(
            f"DescribeClientQuotas: {name}, strict", version, described(session, *parts, strict=True)
        )
    for entity in entities:
        change(session, entity, producer_byte_rate=None, consumer_byte_rate=None)
    await_quotas(session, 0)


def over_a_quota(session: Session) -> None:
    """A batch of 11.5 seconds of the quota: just over what Apache Kafka lets pass."""
    [leader] = session.create("quota", replicas=1)
    me: Entity = {"client-id": "oracle"}
    change(session, me, producer_byte_rate=20_000.0, consumer_byte_rate=20_000.0)
    await_quotas(session, 1)
    for api, fields in [
        ("Produce", produce("quota", batch([bytes(230_000)]))),
        ("Fetch", fetch("quota", {"fetch_offset": 0})),
    ]:
        # Both servers delay the next request on a connection, so each request has a new one.
        own = Session(list(session.addresses.values()), session.known)
        answer = own.ask(api, fields, leader)
        own.close()
        told = {"is_throttled": answer["throttle_time_ms"] > 0, "topics": len(answer["responses"])}
        session.note(f"{api}: over the quota", session.versions(api)[-1], told)
    change(session, me, producer_byte_rate=None, consumer_byte_rate=None)
    await_quotas(session, 0)


PROBES = (returning, unusual_batches, changing_quotas, over_a_quota)
