"""Probes of Produce, Fetch, ListOffsets, OffsetForLeaderEpoch and DeleteRecords."""

from .session import Session, other, produce, until
from .wire import TIME_MS, Fields, batch, offsets_in


def producing(session: Session) -> None:
    [leader] = session.create("produce")
    versions = session.versions("Produce", 3)
    good = batch([b"a", b"b"])
    for name, node, fields in [
        ("acks=all", leader, produce("produce", good)),
        ("acks=1", leader, produce("produce", good, acks=1)),
        ("acks=2", leader, produce("produce", good, acks=2)),
        ("at a follower", other(leader), produce("produce", good)),
        ("unknown topic", leader, produce("missing", good)),
        ("unknown partition", leader, produce("produce", good, partition=7)),
        ("wrong checksum", leader, produce("produce", good[:-2] + b"?\0")),
        ("no batch", leader, produce("produce", b"")),
        ("two batches", leader, produce("produce", good + good)),
        ("batch of 2 MB", leader, produce("produce", batch([bytes(2_000_000)]))),
    ]:
        session.probe(name, "Produce", fields, node, versions)


def producers(session: Session) -> None:
    """Idempotent producers: their sequences and epochs, and logs that do not know them."""

    def new_producer() -> int:
        fields = {"transactional_id": None, "transaction_timeout_ms": 1000}
        until("a producer id", lambda: session.ask("InitProducerId", fields)["error_code"] == 0)
        return int(session.ask("InitProducerId", fields)["producer_id"])

    def request(producer_id: int, epoch: int, sequence: int) -> Fields:
        records = batch([b"a", b"b"], producer_id=producer_id, epoch=epoch, sequence=sequence)
        return produce("sequences", records)

    [leader] = session.create("sequences")
    first = new_producer()
    session.probe(
        "new producer", "InitProducerId", {"transactional_id": None, "transaction_timeout_ms": 1000}
    )
    for name, epoch, sequence in [
        ("first batch", 0, 0),
        ("next batch", 0, 2),
        ("repeated batch", 0, 0),
        ("gap in the sequence", 0, 9),
        ("new epoch in the middle", 1, 4),
        ("new epoch from 0", 1, 0),
        ("former epoch", 0, 4),
    ]:
        session.probe_once(name, "Produce", request(first, epoch, sequence), leader)
    second = new_producer()
    session.probe_batch("unknown producer in the middle", request(second, 0, 5), leader)
    session.probe_once("unknown producer goes on", "Produce", request(second, 0, 7), leader)
    session.delete("sequences")
    [leader] = session.create("sequences")
    session.probe_batch("producer returns to a topic that was made again", request(first, 1, 2), leader)
    answer = session.ask("Produce", request(second, 0, 9), leader)
    code = answer["responses"][0]["partition_responses"][0]["error_code"]
    version = session.versions("Produce")[-1]
    session.note("Produce: first attempt of an unknown producer", version, {"error_code": code})


def fetch(topic: str, *partitions: Fields, **more: int) -> Fields:
    asked = [{"partition": 0, "partition_max_bytes": 1 << 20, **partition} for partition in partitions]
    limits = {"replica_id": -1, "max_wait_ms": 0, "min_bytes": 1, "max_bytes": 1 << 20}
    return {**limits, "topics": [{"topic": topic, "partitions": asked}], **more}


def fetching(session: Session) -> None:
    [leader] = session.create("fetch")
    for _ in range(3):
        session.write("fetch", leader, [bytes(1000)] * 2)
    start = {"fetch_offset": 0}
    for name, fields in [
        ("from the start", fetch("fetch", start)),
        ("inside a batch", fetch("fetch", {"fetch_offset": 3})),
        ("at the end", fetch("fetch", {"fetch_offset": 6})),
        ("beyond the end", fetch("fetch", {"fetch_offset": 7})),
        ("negative offset", fetch("fetch", {"fetch_offset": -1})),
        ("only committed", fetch("fetch", start, isolation_level=1)),
        ("small max_bytes", fetch("fetch", start, max_bytes=1)),
        ("small partition_max_bytes", fetch("fetch", {**start, "partition_max_bytes": 1})),
        ("min_bytes never come", fetch("fetch", start, min_bytes=100_000, max_wait_ms=20)),
        ("unknown topic", fetch("missing", start)),
        ("unknown partition", fetch("fetch", {**start, "partition": 7})),
    ]:
        session.probe(name, "Fetch", fields, leader)
    session.probe("at a follower", "Fetch", fetch("fetch", start), other(leader), range(4, 11))
    for name, session_id, epoch in [
        ("no session", -1, -1),
        ("end of a session", 77, -1),
        ("unknown session", 77, 3),
    ]:
        fields = fetch("fetch", start, session_id=session_id, session_epoch=epoch)
        session.probe(name, "Fetch", fields, leader, session.versions("Fetch", 7))


def fetch_sessions(session: Session) -> None:
    """One session after the other request. Its id is random, so only its presence is compared."""
    leaders = session.create("sessions", partitions=6, replicas=1)
    node = max(leaders, key=leaders.count)
    first, second, third = [partition for partition, leader in enumerate(leaders) if leader == node][:3]
    # The servers place the partitions differently, so these get names.
    names = {first: "first", second: "second", third: "third", 9: "unknown"}
    session_id = 0

    def ask(name: str, epoch: int, offsets: dict[int, int], forget: tuple[int, ...] = ()) -> None:
        nonlocal session_id
        asked = [{"partition": partition, "fetch_offset": offset} for partition, offset in offsets.items()]
        fields = fetch("sessions", *asked, session_id=session_id, session_epoch=epoch)
        fields["topics"] = fields["topics"] if asked else []
        fields["forgotten_topics_data"] = (
            [{"topic": "sessions", "partitions": list(forget)}] if forget else []
        )
        answer = session.ask("Fetch", fields, node)
        session_id = answer["session_id"] or session_id
        told = {
            names[
                one["partition_index"]
            ]: f"{one['error_code']} {one['high_watermark']} {offsets_in(one['records'])}"
            for topic in answer["responses"]
            for one in topic["partitions"]
        }
        summary = {"error_code": answer["error_code"], "has_session": answer["session_id"] != 0, **told}
        session.note(f"Fetch: session, {name}", session.versions("Fetch")[-1], summary)

    session.write("sessions", node, [b"a"], first)
    ask("begins", 0, {first: 0, second: 0})
    ask("same position", 1, {})
    ask("new position", 2, {first: 1})
    session.write("sessions", node, [b"b"], second)
    ask("new record", 3, {})
    ask("repeated epoch", 3, {})
    ask("added partition", 4, {second: 1, third: 0})
    session.write("sessions", node, [b"c"], third)
    ask("forgotten partition", 5, {}, (third,))
    ask("unknown partition", 6, {9: 0})
    ask("error again", 7, {})
    ask("beyond the end", 8, {first: 5}, (9,))
    ask("after an error", 9, {first: 1})
    ask("all forgotten", 10, {}, (first, second))
    ask("after all were forgotten", 11, {})
    ask("begins again", 0, {first: 1})
    ask("ends", -1, {first: 1})
    ask("after its end", 1, {})


def limits_of_a_fetch(session: Session) -> None:
    """Only the first batch of an answer may exceed its limit."""
    leaders = session.create("limits", partitions=6, replicas=1)
    node = max(leaders, key=leaders.count)
    partitions = [partition for partition, leader in enumerate(leaders) if leader == node][:3]
    for partition in partitions:
        session.write("limits", node, [bytes(10_000)], partition)
    asked = [{"partition": partition, "fetch_offset": 0} for partition in partitions]
    for max_bytes in (1, 15_000, 25_000, 40_000):
        for version in session.versions("Fetch"):
            answer = session.ask("Fetch", fetch("limits", *asked, max_bytes=max_bytes), node, version)
            found = answer["responses"][0]["partitions"]
            # The servers place the partitions differently, so their numbers are left out.
            told = [{"count": len(offsets_in(one["records"])), "end": one["high_watermark"]} for one in found]
            session.note(f"Fetch: three partitions within {max_bytes} bytes", version, {"partitions": told})


def list_offsets(topic: str, timestamp: int, **more: int) -> Fields:
    partition = {"partition_index": 0, "timestamp": timestamp, **more}
    return {"replica_id": -1, "topics": [{"name": topic, "partitions": [partition]}]}


def offsets_of_a_log(session: Session) -> None:
    [leader] = session.create("ends")
    session.probe("end of an empty log", "ListOffsets", list_offsets("ends", -1), leader)
    session.probe("time in an empty log", "ListOffsets", list_offsets("ends", 0), leader)
    for later in (0, 1000, 2000):
        session.write("ends", leader, [b"a", b"b"], time_ms=TIME_MS + later)
    for name, timestamp in [
        ("end", -1),
        ("start", -2),
        ("unknown negative time", -77),
        ("time before all", 0),
        ("time inside a batch", TIME_MS + 1001),
        ("time after all", TIME_MS + 9000),
    ]:
        session.probe(name, "ListOffsets", list_offsets("ends", timestamp), leader)
    session.probe(
        "largest time", "ListOffsets", list_offsets("ends", -3), leader, session.versions("ListOffsets", 7)
    )
    session.probe("unknown topic", "ListOffsets", list_offsets("missing", -1), leader)
    session.probe("at a follower", "ListOffsets", list_offsets("ends", -1), other(leader))

    for name, offset in [
        ("beyond the end", 7),
        ("negative offset", -2),
        ("inside a batch", 3),
        ("deleted already", 1),
    ]:
        topics = [{"name": "ends", "partitions": [{"partition_index": 0, "offset": offset}]}]
        session.probe(name, "DeleteRecords", {"topics": topics, "timeout_ms": 10_000}, leader)
    session.probe("start after a deletion", "ListOffsets", list_offsets("ends", -2), leader)
    session.probe("deleted offset", "Fetch", fetch("ends", {"fetch_offset": 0}), leader)
    session.probe_once("after a deletion", "Produce", produce("ends", batch([b"a"])), leader)


def leader_epochs(session: Session) -> None:
    """A partition moves to the other node, and clients ask with an epoch that is too old or too new."""
    [former] = session.create("epochs", replicas=1)
    first_epoch = session.partitions("epochs")[0]["leader_epoch"]
    session.write("epochs", former, [b"a", b"b"])
    leader = other(former)
    move = [{"name": "epochs", "partitions": [{"partition_index": 0, "replicas": [leader]}]}]
    session.ask("AlterPartitionReassignments", {"timeout_ms": 20_000, "topics": move})

    def has_moved() -> bool:
        known = session.partitions("epochs", leader)[0]
        ends = session.ask("ListOffsets", list_offsets("epochs", -1), leader)
        return known["replica_nodes"] == [leader] and not ends["topics"][0]["partitions"][0]["error_code"]

    until("the move", has_moved)
    session.write("epochs", leader, [b"c"])
    epoch = session.partitions("epochs", leader)[0]["leader_epoch"]
    for name, current in [
        ("former epoch", first_epoch),
        ("current epoch", epoch),
        ("future epoch", epoch + 1),
    ]:
        asked = {"current_leader_epoch": current}
        fields = fetch("epochs", {"fetch_offset": 0, **asked})
        session.probe(name, "Fetch", fields, leader, session.versions("Fetch", 9))
        fields = list_offsets("epochs", -1, **asked)
        session.probe(name, "ListOffsets", fields, leader, session.versions("ListOffsets", 4))
        topics = [{"topic": "epochs", "partitions": [{"partition": 0, "leader_epoch": first_epoch, **asked}]}]
        session.probe(name, "OffsetForLeaderEpoch", {"replica_id": -1, "topics": topics}, leader)
    for name, timestamp in [("the start", -2), ("a time", 0)]:
        found = session.ask("ListOffsets", list_offsets("epochs", timestamp), leader)["topics"][0][
            "partitions"
        ][0]
        told = {"is_epoch_of_the_record": found["leader_epoch"] == first_epoch}
        session.note(f"ListOffsets: epoch at {name}", session.versions("ListOffsets")[-1], told)


PROBES = (producing, producers, fetching, fetch_sessions, limits_of_a_fetch, offsets_of_a_log, leader_epochs)
