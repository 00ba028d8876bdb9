"""Full disks, kills, new leaders, and logs with holes."""

import os
import signal
import time
from functools import partial

from cases import expect
from client import Unsupported
from oracle.groups import commit
from oracle.queues import FETCH, REJECT, RELEASE, deliveries
from oracle.session import until
from side import CLEANED, drill, is_read_only, move_leader, shown
from testbed import disks
from testbed.processes import freeze

from .shop import JOBS, Shop, peek, settle

NOT_LEADER, NOT_HELD, NO_SESSION = 6, 121, 122


def leader_last(it: Shop) -> list[int]:
    """A full leader hands over to a follower that has room, and these workers would not follow."""
    return [3 - it.queue.leader, it.queue.leader]


def fill(it: Shop) -> None:
    """Takes the last byte of each disk, or begins a drill if the test could mount none."""
    for spu in leader_last(it):
        if (folder := it.cluster.folder / f"spu-{spu}").is_mount():
            is_full = partial(is_read_only, it.cluster, spu)
            until(f"a full disk on node {spu}", partial(disks.fill_and_ask, folder, is_full))
        else:
            drill(it.cluster, [spu])


def needs_real_disks(it: Shop, why: str) -> None:
    if not (it.cluster.folder / "spu-1").is_mount():
        raise Unsupported(f"SKIPPED {it.cluster.folder.name}: mounting needs root, and {why}")


def acknowledgements_survive_full_disks_and_a_kill(it: Shop) -> None:
    it.begin(1000)
    fill(it)
    offsets = (worker := it.worker()).take()
    expect(settle(worker, offsets[1::2]), 0)
    [group] = shown(it.cluster, "group", "list")["groups"]
    expect((group["is_queue"], group["lag"]), (True, 500))
    it.kill_all()
    other = it.worker("other")
    expect(settle(worker, [0]), NO_SESSION)
    expect(it.work_off(other, 1000), offsets[::2])


def a_full_offset_store_takes_the_worst_pattern(it: Shop) -> None:
    it.begin(2500)
    offsets, session = (worker := it.worker()).take(), it.queue.session
    expect(len(offsets), 2000)
    for size in (4000, 200, 0):
        number, refusals = 0, 0
        while refusals < 40:
            number += 1
            fields = commit(group := f"filler-{size}-{number}", 0, topic=JOBS)
            fields["topics"][0]["partitions"][0]["committed_metadata"] = "x" * size
            answer = session.ask("OffsetCommit", fields, session.coordinator(group), 8)
            refusals = refusals + 1 if answer["topics"][0]["partitions"][0]["error_code"] else 0
    expect((settle(worker, offsets[1::2]), settle(worker, offsets[::2], RELEASE)), (0, 0))
    expect(it.work_off(worker, 2500), [*offsets[::2], *range(2000, 2500)])


def trimming_spares_a_new_queue_and_a_new_group(it: Shop) -> None:
    needs_real_disks(it, "a drill trims nothing")
    it.begin(1)
    it.cluster.plimsoll("topic", "create", "read", "unread")
    for topic in (JOBS, "read", "unread"):
        it.cluster.plimsoll("topic", "alter", topic, "--on-pressure=trim")
        it.side.write(topic, range(10), value=bytes(100_000))
    it.worker().take()
    it.side.commit("read", 0)
    fill(it)
    until("the trimming", lambda: it.side.ends("unread")[0])
    expect((it.side.ends(JOBS)[0], it.side.ends("read")[0]), (0, 0))
    assert "group" in it.cluster.plimsoll("disk", "plan", "--spu=1")


def a_node_that_reaches_no_coordinator_trims_nothing(it: Shop) -> None:
    needs_real_disks(it, "a drill would need the controller")
    it.begin(1)
    it.cluster.plimsoll("topic", "create", "alone", "--replicas=1", "--on-pressure=trim")
    it.side.write("alone", range(10), value=bytes(100_000))
    leader = shown(it.cluster, "topic", "describe", "alone")["topic"]["partitions"][0]["leader"]
    # Nothing shows when a node asks for the groups: within 1 s, and then every 10 s.
    time.sleep(2)
    for name in "controller-1", f"spu-{3 - leader}":
        it.cluster.kill(name)
    time.sleep(13)
    disks.fill(it.cluster.folder / f"spu-{leader}")
    time.sleep(2)
    expect(it.side.ends("alone"), (0, 10))
    it.cluster.start_controllers()
    it.cluster.start_node(2 - leader)
    until("the trimming", lambda: it.side.ends("alone")[0])


def a_new_queue_starts_by_the_newest_setting(it: Shop) -> None:
    it.begin(3)
    it.side.write(JOBS, "ab")
    it.side.configure("group", JOBS, {"share.auto.offset.reset": "by_duration:PT1H"})
    worker, controller = it.worker(), it.cluster.running["controller-1"]
    freeze(controller)
    early = peek(worker)
    controller.send_signal(signal.SIGCONT)
    expect(early, [])
    expect(worker.take(), [3, 4])


def a_lock_expires(it: Shop) -> None:
    it.begin(1, {"share.record.lock.duration.ms": "1000"})
    undo = shown(it.cluster, "group", "set", JOBS, "share.record.lock.duration.ms=", "--dry-run")["undo"]
    assert "share.record.lock.duration.ms=1000" in undo, undo
    (slow := it.worker()).take()
    other = it.worker("other")
    until("the second delivery", lambda: deliveries(other.ask(FETCH)) == [(0, 2)])
    expect(settle(slow, [0]), NOT_HELD)


def a_closed_connection_frees_its_records(it: Shop) -> None:
    it.begin(2)
    it.worker().take()
    it.queue.session.close()
    it.queue.session = it.session()
    expect(deliveries(it.worker("other").ask(FETCH, max_wait_ms=20_000)), [(0, 2), (1, 2)])


def the_start_passes_what_cleaning_removes(it: Shop) -> None:
    it.begin(1, {"share.partition.max.record.locks": "100"})
    it.work_off(worker := it.worker(), 1)
    it.side.write(JOBS, "a" * 500 + "b")
    expect(settle(worker, worker.take(), RELEASE), 0)
    it.side.configure("topic", JOBS, CLEANED)
    until("the cleaning", lambda: 499 not in it.side.offsets(JOBS))
    expect(it.work_off(worker, 502), [500, 501])


def a_new_leader_hides_accepted_and_aborted_records(it: Shop) -> None:
    it.begin(3, {"share.isolation.level": "read_committed"})
    aborted, late = it.side.transaction("aborted"), it.side.transaction("late")
    for producer in (aborted, None, late, None):
        it.side.write(JOBS, "ab", producer)
    expect(((old := it.worker()).take(), settle(old, [1])), ([0, 1, 2], 0))
    aborted.abort_transaction()
    before = it.queue.leader
    move_leader(it.cluster, JOBS)
    until("the old leader", lambda: it.queue.session.partitions(JOBS, before)[0]["leader_id"] != before)
    expect(settle(old, [0]), NOT_LEADER)
    expect((it.work_off(new := it.worker("new"), 7), peek(new)), ([0, 2, 5, 6], []))
    late.commit_transaction()
    expect(it.work_off(new, 13), [7, 8, 9, 10])


def deleted_records_are_passed_and_tiered_ones_come(it: Shop) -> None:
    it.begin(5)
    held = (worker := it.worker()).take()
    sizes = ("--segment-bytes=64KiB", "--batch-bytes-max=64KiB", "--local-retention=1ms")
    it.cluster.plimsoll("topic", "alter", JOBS, "--remote-storage", *sizes)
    it.side.write(JOBS, range(20), it.side.producer({"batch.num.messages": 1}), value=os.urandom(20_000))
    topic_id = shown(it.cluster, "topic", "describe", JOBS)["topic"]["id"]
    until(
        "the eviction",
        lambda: all(int(one.stem) > 15 for one in it.cluster.folder.glob(f"spu-*/*/{topic_id}-0/*.log")),
    )
    it.side.delete_records(JOBS, 8)
    expect((it.work_off(worker, 25), settle(worker, held)), (list(range(8, 25)), 0))


def no_old_state_returns(it: Shop) -> None:
    it.begin(4)
    it.work_off(worker := it.worker(), 4)
    worker.leave()
    it.cluster.plimsoll("group", "reset", JOBS, "--topic", JOBS, "--to", "earliest")
    expect(it.work_off(it.worker(), 4), [0, 1, 2, 3])
    it.side.make_again(JOBS)
    it.side.write(JOBS, "ab")
    expect(it.worker().take(), [0, 1])


def reject_on_full_disks(it: Shop) -> None:
    it.begin(1)
    it.cluster.plimsoll("topic", "create", "letters")
    it.cluster.plimsoll("group", "set", JOBS, "errors.deadletterqueue.topic.name=letters")
    drill(it.cluster, leader_last(it))
    worker = it.worker()
    expect((settle(worker, worker.take(), REJECT), peek(worker)), (0, []))
    expect((shown(it.cluster, "group", "describe", JOBS)["letters_waiting"], it.start()), (1, 0))


def a_dead_letter_waits_for_room(it: Shop) -> None:
    reject_on_full_disks(it)
    drill(it.cluster, reversed(leader_last(it)), ends=True)
    expect((it.work_off(it.worker(), 1), it.side.offsets("letters")), ([], [0]))


def a_new_leader_writes_the_letter_that_waits(it: Shop) -> None:
    reject_on_full_disks(it)
    follower, _ = leader_last(it)
    drill(it.cluster, [follower], ends=True)
    until("the new leader", lambda: it.worker().queue.leader == follower)
    expect(it.work_off(it.worker(), 1), [])
    # The letters may get room before the queue moves. Then the old leader may write the letter, too.
    assert it.side.offsets("letters") in ([0], [0, 1]), it.side.offsets("letters")


CASES = [
    a_node_that_reaches_no_coordinator_trims_nothing,
    acknowledgements_survive_full_disks_and_a_kill,
    a_full_offset_store_takes_the_worst_pattern,
    trimming_spares_a_new_queue_and_a_new_group,
    a_dead_letter_waits_for_room,
    a_new_leader_writes_the_letter_that_waits,
    a_new_queue_starts_by_the_newest_setting,
    a_lock_expires,
    a_closed_connection_frees_its_records,
    the_start_passes_what_cleaning_removes,
    a_new_leader_hides_accepted_and_aborted_records,
    deleted_records_are_passed_and_tiered_ones_come,
    no_old_state_returns,
]
