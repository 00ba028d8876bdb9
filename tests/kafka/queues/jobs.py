"""No job is skipped, no dead letter locks its queue, and operators see what happens."""

import json
import os
import subprocess
from typing import Any

from cases import expect
from oracle.queues import FETCH, REJECT, RELEASE, Worker, deliveries
from oracle.session import until
from side import move_leader, shown
from testbed.cluster import Cluster

from .faults import fill, needs_real_disks
from .shop import JOBS, Shop, peek, settle

LETTERS = "errors.deadletterqueue.topic.name"
COPIES = "errors.deadletterqueue.copy.record.enable"
CONSENT = "errors.deadletterqueue.group.enable"
SMALL_WINDOW = {"share.partition.max.record.locks": "100"}


def described(it: Shop) -> Any:  # noqa: ANN401
    return shown(it.cluster, "group", "describe", JOBS)


def await_finding(cluster: Cluster, code: str, words: str) -> None:
    def is_there() -> bool:
        command = [str(cluster.binary), "cluster", "health", "-o", "json"]
        printed = subprocess.run(command, capture_output=True, text=True, env=cluster.environment).stdout
        found = [one for one in json.loads(printed)["findings"] if one["code"] == code]
        return any(one["name"] == JOBS and words in one["detail"] for it in found for one in it["members"])

    until(f"{code}: {words}", is_there)


def first_jobs(it: Shop, name: str, partition: int, last: int) -> list[int]:
    """Begins a partition with a new worker, writes one more job, and returns all offsets that it gets."""
    worker = Worker(it.queue, name)
    where = {"partition": partition, "node": it.queue.session.partitions(JOBS, 1)[partition]["leader_id"]}
    seen: set[int] = set()

    def has(offset: int) -> bool:
        seen.update(found for found, _ in deliveries(worker.ask(FETCH, **where)))
        return offset in seen

    def is_begun() -> bool:
        has(0)
        return any(one["partition"] == partition and one["committed"] is not None for one in offsets(it))

    until("the state", is_begun)
    it.side.write(JOBS, [last], partition=partition)
    until("the last job", lambda: has(last))
    return sorted(seen)


def offsets(it: Shop) -> list[Any]:
    return list(described(it)["offsets"])


def grow(it: Shop, total: int) -> None:
    """The last partition gets two jobs."""
    it.cluster.plimsoll("topic", "add-partitions", JOBS, "--to", str(total))
    it.cluster.until_nodes_know()
    it.side.write(JOBS, "ab", partition=total - 1)


def only_added_partitions_begin_at_their_first_job(it: Shop) -> None:
    it.begin(2, {"share.auto.offset.reset": "latest"})
    grow(it, 2)
    expect(first_jobs(it, "a", 0, 2), [2])
    grow(it, 3)
    expect(first_jobs(it, "b", 2, 2), [0, 1, 2])
    expect(first_jobs(it, "c", 1, 2), [2])
    expect([one["partitions"] for one in shown(it.cluster, "group", "list")["groups"]], [3])


def an_added_partition_has_a_backlog_without_workers(it: Shop) -> None:
    it.begin(1)
    it.work_off(worker := it.worker(), 1)
    worker.leave()
    grow(it, 2)
    until("the backlog", lambda: described(it)["lag"] == 2)
    it.cluster.plimsoll("group", "delete", JOBS)
    expect(shown(it.cluster, "group", "list")["groups"], [])


def a_dead_letter_does_not_lock_a_full_disk(it: Shop) -> None:
    needs_real_disks(it, "a drill trims nothing")
    it.begin(1, {COPIES: "true"})
    it.cluster.plimsoll("topic", "create", "letters")
    it.cluster.plimsoll("group", "set", JOBS, f"{LETTERS}=letters")
    it.cluster.plimsoll("topic", "alter", JOBS, "--on-pressure=trim")
    it.side.write(JOBS, range(300), value=os.urandom(100_000))
    expect((worker := it.worker()).take(max_records=1, share_acquire_mode=1), [0])
    fill(it)
    expect(settle(worker, [0], REJECT), 0)

    # The leader may move when the first disk has room again.
    def is_worked_off() -> bool:
        worker = it.worker()
        settle(worker, peek(worker))
        return it.start() == 301

    until("the end of the queue", is_worked_off)
    it.side.write(JOBS, "a")
    until("the letter", lambda: b"job" in [letter[4] for letter in it.side.contents("letters")])


def letters_outlast_a_wrong_topic_and_a_kill(it: Shop) -> None:
    it.begin(300, SMALL_WINDOW | {LETTERS: "letters", COPIES: "true"})
    first = (worker := it.worker()).take()
    expect((settle(worker, first[:1], REJECT), settle(worker, first[1:])), (0, 0))
    expect(it.work_off(worker, 300), list(range(100, 300)))
    await_finding(it.cluster, "DEAD_LETTERS_WAIT", "does not exist")
    it.kill_all()
    it.cluster.plimsoll("topic", "create", "letters")
    await_finding(it.cluster, "DEAD_LETTERS_WAIT", CONSENT)
    expect(described(it)["letters_waiting"], 1)
    it.side.configure("topic", "letters", {CONSENT: "true"})
    until("the letter", lambda: [letter[4] for letter in it.side.contents("letters")] == [b"job"])
    until("the end of the wait", lambda: described(it)["letters_waiting"] == 0)


def a_letter_needs_no_worker_after_its_leader_has_moved(it: Shop) -> None:
    it.begin(1, {LETTERS: "letters"})
    it.side.create("letters", 1)
    it.side.configure("topic", "letters", {CONSENT: "true", "cleanup.policy": "compact"})
    expect(settle(worker := it.worker(), worker.take(), REJECT), 0)
    worker.leave()
    move_leader(it.cluster, JOBS)
    await_finding(it.cluster, "DEAD_LETTERS_WAIT", "compacted")
    it.side.configure("topic", "letters", {"cleanup.policy": "delete"})
    until("the letter", lambda: it.side.offsets("letters") == [0] and it.start() == 1)


def dropped_jobs_are_counted_and_the_defaults_of_the_cluster_act(it: Shop) -> None:
    it.cluster.plimsoll("group", "defaults", "set", "share.delivery.count.limit=2")
    it.begin(6)
    worker = it.worker()
    worker.take()
    expect(
        (settle(worker, [0, 1, 2]), settle(worker, [3], REJECT), settle(worker, [4, 5], RELEASE)), (0, 0, 0)
    )
    for offset in 4, 5:
        expect((worker.take(), settle(worker, [offset], RELEASE)), ([offset], 0))
    counts = {"accepted": 3, "rejected": 1, "redelivered": 2, "exhausted": 2, "dead_letters": 0, "dropped": 3}
    jobs = described(it)["jobs"]
    expect({name: jobs[name] for name in counts}, counts)
    await_finding(it.cluster, "JOBS_DROPPED", "2 records of jobs")

    change = {"name": "group.share.delivery.count.limit", "config_operation": 0, "value": "7"}
    brokers = {"resources": [{"resource_type": 4, "resource_name": "", "configs": [change]}]}
    expect(it.queue.session.ask("IncrementalAlterConfigs", brokers)["responses"][0]["error_code"], 0)
    expect(shown(it.cluster, "group", "defaults", "list")["defaults"], {"share.delivery.count.limit": "7"})


CASES = [
    a_dead_letter_does_not_lock_a_full_disk,
    letters_outlast_a_wrong_topic_and_a_kill,
    a_letter_needs_no_worker_after_its_leader_has_moved,
    only_added_partitions_begin_at_their_first_job,
    an_added_partition_has_a_backlog_without_workers,
    dropped_jobs_are_counted_and_the_defaults_of_the_cluster_act,
]
