"""Cases in which a verdict of the mirror could be untrue. They can share their source."""

import functools
import os
import time

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions

from cases import WAIT_S, expect, until
from side import CLEANED

from .move import Move, fails

DAY_MS, MIB = 86_400_000, 1 << 20


def our_limits_delete_nothing_before_the_promotion(shared: Move) -> None:
    with shared.elsewhere() as it:
        it.cluster.plimsoll("topic", "defaults", "set", "--retention-topic-bytes", "2MiB")
        it.begin(1)
        it.copy_once()
        # The default does not act if the source is a Plimsoll, which tells that it has no such limit.
        it.cluster.plimsoll("topic", "alter", it.topic, "--retention-topic-bytes", "2MiB")
        producer = it.source.producer({"batch.num.messages": 1})
        it.source.write(it.topic, range(99), producer, value=os.urandom(MIB // 10))
        it.source.commit(it.topic, 5)
        it.copy_once()
        it.expect_equal()
        it.refuses("promote", f"limits:{it.topic}/0: after the promotion, the limits of the topic delete")
        it.refuses("promote", f"unread:{it.topic}@{it.topic}/0", f"--accept=limits:{it.topic}")
        expect(it.here.ends(it.topic), (0, 100))
        it.source.commit(it.topic, 100)
        said = it.ask("promote", f"--accept=limits:{it.topic}")
        assert "every record" not in said["change"], said
        until("the limit", lambda: it.here.ends(it.topic)[0] > 0)


def a_drill_is_named_and_its_records_are_saved(it: Move) -> None:
    it.begin(5)
    it.copy_once()
    it.ask("promote", "--force")
    it.here.write(it.topic, "abc")
    unsure = {f"cannot-tell:{it.topic}"}
    expect([it.shortfalls("plan"), it.shortfalls("verify")], [(0, set()), (1, unsure)])
    # The copy is longer than its source, so the ends alone hide this record.
    it.source.write(it.topic, "x")
    later = {f"written-later:{it.topic}/0"}
    expect([it.shortfalls("plan"), it.shortfalls("verify")], [(1, later), (1, later | unsure)])
    expect(it.shortfalls("verify", "--accept=written-later:*", "--accept=cannot-tell:*"), (0, set()))
    fails("no topic can be copied", lambda: it.cluster.plimsoll(*it.words("run")))

    for flags in ([], ["--dry-run"], ["--save-in=/no/such/folder"]):
        it.refuses("recopy", "may have the only copy", *flags)
    expect(it.ask("recopy", "--discard", "--dry-run")["topics"][0]["only_here"], 3)
    expect([record[3] for record in it.recopy()], [b"a", b"b", b"c"])
    it.copy_once()
    it.expect_equal()


def after_the_promotion_only_the_source_counts(it: Move) -> None:
    it.begin(10, CLEANED)
    it.source.commit(it.topic, 5)
    it.copy_once()
    it.ask("promote")
    it.here.write(it.topic, [3], value=None)
    it.here.clean(it.topic, 3)
    it.here.commit(it.topic, 11)
    expect(it.shortfalls("verify"), (0, set()))
    it.source.commit(it.topic, 10)
    expect(it.shortfalls("verify"), (1, {f"commit:{it.topic}@{it.topic}/0"}))


def a_forced_promotion_counts_what_it_deletes(it: Move) -> None:
    it.source.create(it.topic, 2, {"retention.ms": str(7 * DAY_MS)})
    for partition, days in ((1, 30), (1, 1), (0, 30), (0, 1)):
        old_ms = time.time_ns() // 10**6 - days * DAY_MS
        it.source.write(it.topic, range(5), partition=partition, timestamp=old_ms)
    it.source.commit(it.topic, 2)
    it.copy_once()
    # The group has no commit in this partition.
    it.refuses("promote", f"unread:{it.topic}@{it.topic}/1", "--force")
    fails("cannot be used with", lambda: it.cluster.plimsoll(*it.words("promote"), "--force"))
    for flags in (["--dry-run"], []):
        it.refuses("promote", "the offsets 2 to 4 (up to 3 records), which the group", "--force", *flags)
    said = it.ask("promote", "--force", "--accept=unread:*")
    assert "(up to 5 records)" in str(said["warnings"]), said
    expect(it.here.committed(it.topic), {(it.topic, 0): 5})


def a_shortfall_of_a_running_mirror_raises_the_alert(shared: Move) -> None:
    with shared.elsewhere() as it:
        taken = f"{it.topic}-taken"
        it.begin(1)
        for side in (it.source, it.here):
            side.create(taken, 1)
        with it.running():
            until("the alert", it.has_alert)
            expect(it.shortfalls("status"), (1, {f"name-taken:{taken}"}))
        with it.running(f"--accept=name-taken:{taken}"):
            until("the end of the alert", lambda: not it.has_alert())
            expect(it.shortfalls("status"), (0, set()))


def a_group_that_has_moved_in_part_gets_its_other_commits(it: Move) -> None:
    moved = f"{it.topic}-moved"
    it.begin(100)
    it.source.create(moved, 1)
    it.source.write(moved, "a")
    with it.running(), it.here.consumer(it.topic) as member:
        until("the other topic", lambda: it.here.ends(moved) == (0, 1))
        it.cluster.plimsoll("mirror", "promote", "--from", it.source.addresses[0], "--topics", moved)
        member.subscribe([moved])
        until("the member", lambda: member.poll(0.1) is not None)
        it.source.commit(it.topic, 80)
        until("the commit", lambda: it.here.committed(it.topic).get((it.topic, 0)) == 80)
        it.ask("promote")


def a_commit_of_our_own_is_compared_also_in_a_dry_run(it: Move) -> None:
    it.begin(10)
    it.copy_once()
    it.here.commit(it.topic, 3)
    it.source.commit(it.topic, 8)
    behind = f"commit:{it.topic}@{it.topic}/0"
    with it.running():
        until("the report", lambda: behind in it.shortfalls("status")[1])
        it.refuses("promote", behind, "--dry-run")
        it.refuses("promote", behind)
        expect(it.shortfalls("verify", "--groups=others"), (0, set()))
        expect(it.ask("promote", f"--accept={behind}")["age_ms"], None)


def a_command_on_a_copy_acts_or_is_refused(it: Move) -> None:
    it.begin(10)
    with it.running():
        it.await_copy()
        for words in (["add-partitions", "--to=2"], ["trim", "--all"], ["trim", "--all", "--dry-run"]):
            fails("is mirrored", functools.partial(it.cluster.plimsoll, "topic", *words, it.topic))
        [grown] = it.here.admin.create_partitions([NewPartitions(it.topic, 2)]).values()
        [trimmed] = it.here.admin.delete_records([TopicPartition(it.topic, 0, 5)]).values()
        assert grown.exception(WAIT_S) and trimmed.exception(WAIT_S)
        it.here.configure("topic", it.topic, {"retention.ms": str(DAY_MS)})
        until("the account", lambda: f"own-settings:{it.topic}" in it.outcome("status")[1])
        expect(it.here.setting(it.topic, "retention.ms"), str(DAY_MS))
        it.here.configure("topic", it.topic, {"cleanup.policy": "compact"})
        expect(it.shortfalls("plan"), (1, {f"compacted-here:{it.topic}"}))


def a_protected_copy_keeps_deleted_records_within_its_limits(it: Move) -> None:
    it.source.create(it.topic, 1, {"retention.ms": "-1"})
    it.source.write(it.topic, range(5), timestamp=time.time_ns() // 10**6 - 9 * DAY_MS)
    with it.running():
        it.await_copy()
        it.source.write(it.topic, range(5))
        it.await_copy()
        it.cluster.plimsoll("topic", "alter", it.topic, "--retention=7d", "--protection=on")
    with it.running():
        it.source.delete_records(it.topic, 8)
        until("the retention", lambda: it.here.ends(it.topic) == (5, 10))


def a_protected_copy_keeps_its_retention_and_a_deleted_group_is_named(it: Move) -> None:
    it.begin(5, {"retention.ms": str(7 * DAY_MS)})
    it.source.commit(it.topic, 2)
    it.copy_once()
    it.cluster.plimsoll("topic", "alter", it.topic, "--protection=on")
    it.source.configure("topic", it.topic, {"retention.ms": str(DAY_MS)})
    it.source.admin.delete_consumer_groups([it.topic])[it.topic].result()
    for flags in (["--dry-run"], []):
        named = {one["id"] for one in it.ask("promote", *flags)["shortfalls"]}
        assert {f"own-settings:{it.topic}", f"commit:{it.topic}"} <= named, named
    expect(it.here.setting(it.topic, "retention.ms"), str(7 * DAY_MS))


def our_default_for_compression_applies(shared: Move) -> None:
    with shared.elsewhere() as it:
        it.cluster.plimsoll("topic", "defaults", "set", "--compression", "zstd")
        it.begin(1)
        it.copy_once()
        expect(it.here.setting(it.topic, "compression.type"), "zstd")


def a_slow_first_copy_ends_and_its_keys_are_compared(it: Move) -> None:
    it.source.create(it.topic, 1, CLEANED | {"delete.retention.ms": "100"})
    producer = it.source.producer({"batch.num.messages": 2})
    it.source.write(it.topic, [number // 2 for number in range(60)], producer, value=os.urandom(20_000))
    it.source.clean(it.topic, 58)
    with it.running("--rate=200KiB"):
        until("the end of the copy", lambda: it.status().get("complete_age_ms") is not None)
        expect(it.ask("promote")["age_ms"], 0)


CASES = [
    our_limits_delete_nothing_before_the_promotion,
    a_commit_of_our_own_is_compared_also_in_a_dry_run,
    a_drill_is_named_and_its_records_are_saved,
    after_the_promotion_only_the_source_counts,
    a_forced_promotion_counts_what_it_deletes,
    a_protected_copy_keeps_its_retention_and_a_deleted_group_is_named,
    our_default_for_compression_applies,
    a_shortfall_of_a_running_mirror_raises_the_alert,
    a_group_that_has_moved_in_part_gets_its_other_commits,
    a_command_on_a_copy_acts_or_is_refused,
    a_protected_copy_keeps_deleted_records_within_its_limits,
    a_slow_first_copy_ends_and_its_keys_are_compared,
]
