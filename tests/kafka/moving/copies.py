"""Cases that can share their source."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions

from cases import WAIT_S, expect, until
from side import CLEANED, drill, move_leader, shown
from testbed.processes import freeze

from .move import Move, fails

DAY_MS, MIB = 86_400_000, 1 << 20


def holes_stay_and_a_fetch_begins_in_one(it: Move) -> None:
    it.begin(10, CLEANED)
    it.source.write(it.topic, [0, 4, 5, 9], it.source.producer({"compression.type": "zstd"}))
    it.source.clean(it.topic, 0)
    it.copy_once()
    _, end = it.source.ends(it.topic)
    for key in "aaab":
        it.source.write(it.topic, key)
    it.source.clean(it.topic, end + 1)
    it.copy_once()
    ours, theirs = (
        [one for one in side.contents(it.topic) if one[3] != b"roll"] for side in (it.here, it.source)
    )
    expect((ours, len(ours), it.ask("verify")["differences"]), (theirs, 12, []))


def only_an_open_transaction_blocks_and_no_producer_collides(shared: Move) -> None:
    with shared.elsewhere() as it, it.running() as mirror:
        it.begin(3)
        producers = [it.source.transaction(f"{it.topic}-{n}") for n in range(3)]
        for number in (0, 1, 0, 1, 2):
            it.source.write(it.topic, range(2), producers[number])
        producers[0].commit_transaction()
        producers[1].abort_transaction()
        until("the stable records", lambda: it.here.ends(it.topic) == (0, 11))
        it.refuses("promote", "a transaction is open")
        fails("TOPIC_EXCEPTION", lambda: it.here.write(it.topic, "x"))
        producers[2].abort_transaction()
        until("the markers", lambda: it.here.ends(it.topic) == (0, 16))
        it.expect_equal()
        expect((it.ask("promote")["age_ms"], mirror.wait(WAIT_S)), (0, 0))
        with it.here.consumer("reader") as consumer:
            consumer.assign([place := TopicPartition(it.topic, 0)])
            until("lag 0", lambda: not consumer.poll(0.1) and consumer.position([place])[0].offset == 16)
        for producer in [it.here.producer() for _ in range(20)]:
            it.here.write(it.topic, range(2), producer)
        expect(it.here.offsets(it.topic)[7:], list(range(16, 56)))


def an_emptied_partition_keeps_its_end_and_its_commit(it: Move) -> None:
    it.begin(100, {"retention.ms": str(DAY_MS)})
    it.source.commit(it.topic, 100, metadata="note", leader_epoch=50)
    it.source.delete_records(it.topic, 100)
    plan = it.ask("plan")
    expect((plan["groups"], plan["fits"], it.here.partitions(it.topic)), ([it.topic], True, []))
    expect(plan["topics"][0]["settings"]["retention.ms"], str(DAY_MS))
    it.copy_once()
    expect((it.ask("promote", "--dry-run")["undo"], it.status()["state"]), (None, "following"))
    it.ask("promote")
    it.here.write(it.topic, "a")
    with it.here.consumer(it.topic) as consumer:
        [found] = consumer.committed([TopicPartition(it.topic, 0)], WAIT_S)
    expect((found.offset, found.metadata, found.leader_epoch), (100, "note", None))
    expect(it.here.offsets(it.topic), [100])
    it.source.write(it.topic, "b")
    it.refuses("verify", "ended with 1")


def a_later_run_brings_a_commit_that_came_without_records(it: Move) -> None:
    it.begin(5)
    it.copy_once()
    it.source.commit(it.topic, 3)
    it.copy_once()
    expect(it.here.committed(it.topic), {(it.topic, 0): 3})


def on_full_disks_an_alert_comes_before_the_loss(shared: Move) -> None:
    with shared.elsewhere() as it:
        it.begin(10, {"retention.bytes": str(1000 * MIB)})
        with it.running():
            it.await_copy()
            drill(it.cluster)
            expect(it.has_alert(), False)
            it.source.write(it.topic, range(90))
            until("the alert", it.has_alert)
            expect((it.status()["lag_records"], it.status()["stopped_partitions"]), (90, 0))
            until("the metric", lambda: "mirror_lag_records 90" in it.cluster.plimsoll("cluster", "metrics"))
            it.source.delete_records(it.topic, 50)
            it.await_stop("the offsets 10 to 49")
        with it.running("--skip-deleted"):
            until("a report of the new run", lambda: it.status()["stopped_partitions"] == 0)
            drill(it.cluster, ends=True)
            it.await_copy()
            until("the end of the alert", lambda: not it.has_alert())
        it.expect_equal()
        expect(
            [one["to"] for one in shown(it.cluster, "events")["events"] if one["kind"] == "mirror_state"],
            ["behind", "ok"],
        )


def five_disks_go_into_a_bucket(shared: Move) -> None:
    (shared.cluster.folder / "bucket").mkdir()
    flags = ["--object-store", (shared.cluster.folder / "bucket").as_uri()]
    with shared.elsewhere(byte_limit=32 * MIB, node_flags=flags) as it:
        it.cluster.plimsoll("topic", "defaults", "set", "--remote-storage")
        it.begin(1)
        it.source.write(it.topic, range(5 * 32 * 8), value=os.urandom(MIB // 8))
        it.copy_once()
        expect(it.ask("verify")["records"], 1 + 5 * 32 * 8)


def a_missed_tombstone_stops_the_partition(it: Move) -> None:
    it.begin(3, CLEANED | {"delete.retention.ms": "3000"})
    it.copy_once()
    it.source.write(it.topic, [1], value=None)
    it.source.clean(it.topic, 3)
    with it.running():
        it.await_stop("delete.retention.ms")
    expect(it.here.offsets(it.topic), [0, 1, 2])


def a_topic_that_is_made_again_stops(it: Move) -> None:
    it.begin(5)
    with it.running() as mirror:
        it.await_copy()
        freeze(mirror)
        it.source.make_again(it.topic)
        it.source.write(it.topic, range(9))
        mirror.send_signal(signal.SIGCONT)
        it.await_stop("made the topic again")
        it.refuses("promote", "made the topic again")
        expect(it.here.ends(it.topic), (0, 5))
        it.cluster.plimsoll("topic", "delete", it.topic)
        it.await_copy()
    it.expect_equal()


def the_start_follows_while_our_leader_changes(it: Move) -> None:
    it.begin(30)
    with it.running():
        for start in (7, 15, 30):
            it.await_copy()
            it.source.delete_records(it.topic, start)
            move_leader(it.cluster, it.topic)
        until("the start", lambda: it.here.ends(it.topic) == (30, 30))


def the_start_waits_for_the_commits_but_not_for_retention_by_age(shared: Move) -> None:
    with shared.elsewhere() as it, it.running():
        it.source.create(it.topic, 1, {"retention.ms": str(7 * DAY_MS)})
        it.source.write(it.topic, range(5))
        it.source.commit(it.topic, 2)
        it.source.create(aged := f"{it.topic}-aged", 1, {"retention.ms": str(7 * DAY_MS)})
        it.source.create(blocked := f"{it.topic}-blocked", 1)
        until("the first commit", lambda: bool(it.here.committed(it.topic)))
        # An open transaction holds back the commits of all groups.
        job = it.source.producer({"transactional.id": it.topic, "transaction.timeout.ms": 900_000})
        job.init_transactions(WAIT_S)
        job.begin_transaction()
        it.source.write(blocked, "a", job)
        it.source.commit(it.topic, 4)
        it.source.delete_records(it.topic, 4)
        # The young record keeps Kafka from deleting the segment.
        it.source.write(aged, "a", timestamp=time.time_ns() // 10**6 - 7 * DAY_MS + 5000)
        it.source.write(aged, "b")
        until("the copy", lambda: it.here.ends(aged) == (0, 2))
        it.source.delete_records(aged, 2)
        until("the retention", lambda: it.here.ends(aged) == (1, 2))
        expect((it.here.ends(it.topic), it.here.committed(it.topic)), ((0, 5), {(it.topic, 0): 2}))
        job.commit_transaction(WAIT_S)
        until("the start", lambda: it.here.ends(it.topic) == (4, 5))
        expect(it.here.committed(it.topic), {(it.topic, 0): 4})


def a_frozen_mirror_changes_nothing_after_the_promotion(it: Move) -> None:
    it.begin(5)
    it.source.commit(it.topic, 2)
    with it.running() as frozen, it.running():
        it.await_copy()
        freeze(frozen)
        it.source.commit(it.topic, 4)
        it.ask("promote")
        it.source.write(it.topic, range(5))
        it.source.commit(it.topic, 9)
        it.source.delete_records(it.topic, 3)
        frozen.send_signal(signal.SIGCONT)
        expect(frozen.wait(WAIT_S), 0)
    expect((it.here.ends(it.topic), it.here.committed(it.topic)), ((0, 5), {(it.topic, 0): 4}))


def a_forgotten_producer_blocks_but_full_disks_do_not(shared: Move) -> None:
    with shared.elsewhere() as it, it.running(), ThreadPoolExecutor() as pool:
        it.begin(1)
        producer = it.source.producer()
        it.source.write(it.topic, "a", producer)
        it.await_copy()
        refusal = pool.submit(it.refuses, "promote", "a producer still writes")
        while not refusal.done():
            it.source.write(it.topic, "a", producer)
        refusal.result()
        it.await_copy()
        drill(it.cluster)
        it.source.commit(it.topic, 1)
        it.ask("promote")
        expect((it.status(), it.here.committed(it.topic)), ({}, {(it.topic, 0): 1}))


def new_topics_partitions_and_settings_come_and_records_keep_their_age(it: Move) -> None:
    with it.running():
        it.source.create(it.topic, 1, {"retention.ms": str(7 * DAY_MS)})
        it.source.write(it.topic, range(5), timestamp=time.time_ns() // 10**6 - 6 * DAY_MS)
        it.source.write(it.topic, range(5))
        it.await_copy()
        it.source.admin.create_partitions([NewPartitions(it.topic, 3)])[it.topic].result()
        until("the partitions", lambda: len(it.here.partitions(it.topic)) == 3)
        it.source.write(it.topic, "a", partition=2)
        it.source.configure("topic", it.topic, {"max.message.bytes": "77777"})
        until("the setting", lambda: it.here.setting(it.topic, "max.message.bytes") == "77777")
        it.ask("promote")
    expect(it.here.contents(it.topic), it.source.contents(it.topic))
    it.here.configure("topic", it.topic, {"retention.ms": str(5 * DAY_MS)})
    until("the retention", lambda: it.here.ends(it.topic) == (5, 10))


def the_rate_is_limited(it: Move) -> None:
    it.begin(1)
    it.source.write(
        it.topic, range(50), it.source.producer({"batch.num.messages": 1}), value=bytes(100 << 10)
    )
    began = time.monotonic()
    it.copy_once("--rate=1MiB")
    assert time.monotonic() - began > 4


CASES = [
    on_full_disks_an_alert_comes_before_the_loss,
    five_disks_go_into_a_bucket,
    the_start_waits_for_the_commits_but_not_for_retention_by_age,
    only_an_open_transaction_blocks_and_no_producer_collides,
    holes_stay_and_a_fetch_begins_in_one,
    an_emptied_partition_keeps_its_end_and_its_commit,
    a_later_run_brings_a_commit_that_came_without_records,
    a_missed_tombstone_stops_the_partition,
    a_topic_that_is_made_again_stops,
    the_start_follows_while_our_leader_changes,
    a_frozen_mirror_changes_nothing_after_the_promotion,
    a_forgotten_producer_blocks_but_full_disks_do_not,
    new_topics_partitions_and_settings_come_and_records_keep_their_age,
    the_rate_is_limited,
]
