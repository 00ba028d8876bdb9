"""Probes of `__consumer_offsets`, as lag monitors read it."""

from kafka.record.memory_records import MemoryRecords

from .groups import TOPIC, commit
from .records import fetch
from .session import Session, produce
from .wire import Fields, batch

NAME, GROUP = "__consumer_offsets", "monitored"


def last_commits(session: Session) -> Fields:
    """The last value of each key of the group's offsets: its offset and leader epoch, or None."""
    found: Fields = {}
    for partition in session.partitions(NAME):
        at = 0
        while True:
            asked = fetch(NAME, {"partition": partition["partition_index"], "fetch_offset": at})
            [answer] = session.ask("Fetch", asked, partition["leader_id"])["responses"][0]["partitions"]
            assert not answer["error_code"], answer
            if at >= answer["high_watermark"]:
                break
            batches = MemoryRecords(answer["records"])
            while batches.has_next():
                for record in batches.next_batch():
                    at = record.offset + 1
                    if GROUP.encode() in (record.key or b"") and TOPIC.encode() in record.key:
                        found[record.key.hex()] = record.value and record.value[2:14]
    return found


def reading(session: Session) -> None:
    node = session.coordinator(GROUP)
    for offset, partition in [(5, 0), (6, 1), (7, 0)]:
        session.ask("OffsetCommit", commit(GROUP, offset, partition=partition), node)
    session.note("Fetch: commits", 0, last_commits(session))
    session.ask("DeleteGroups", {"groups_names": [GROUP]}, node)
    session.note("Fetch: commits of a deleted group", 0, last_commits(session))
    [listed] = [one for one in session.ask("Metadata", {"topics": None})["topics"] if one["name"] == NAME]
    session.note("Metadata: offsets among all topics", 0, {"is_internal": listed["is_internal"]})
    leader = session.partitions(NAME)[0]["leader_id"]
    session.probe_once("offsets of groups", "Produce", produce(NAME, batch([b"a"])), leader)


PROBES = (reading,)
