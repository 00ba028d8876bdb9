"""A queue in a cluster of its own, with workers that send single requests."""

from pathlib import Path

from oracle.queues import ACCEPT, ACKNOWLEDGE, FETCH, Queue, Worker, deliveries, summary
from oracle.session import Session, until, versions_of
from side import Side
from testbed.cluster import Cluster

JOBS = "jobs"


class Shop:
    """The topic and the group are called `JOBS`. The cluster has two nodes."""

    def __init__(self, cluster: Cluster, builds: Path) -> None:
        self.cluster, self.builds, self.side = cluster, builds, Side(cluster.servers)

    def session(self) -> Session:
        return Session(self.cluster.kafka, versions_of(self.cluster.kafka[0]))

    def begin(self, records: int, settings: dict[str, str] | None = None) -> None:
        """No lock expires while a case runs, unless its settings say so."""
        longest_lock = {"share.record.lock.duration.ms": "3600000"}
        self.queue = Queue(self.session(), JOBS, records, longest_lock | (settings or {}))

    def worker(self, name: str = "") -> Worker:
        """Also finds the present leader and coordinator. Earlier workers use them, too."""
        queue = self.queue

        def has_leader() -> bool:
            one, other = ([it["leader_id"] for it in queue.session.partitions(JOBS, node)] for node in (1, 2))
            queue.leader = max(one, default=0)
            return one == other and queue.leader > 0

        until("a leader", has_leader)
        queue.id, queue.coordinator = queue.session.id_of(JOBS), queue.session.coordinator(JOBS)
        return Worker(queue, name)

    def kill_all(self) -> None:
        for name in list(self.cluster.running):
            self.cluster.kill(name)
        self.cluster.start_all()
        until("the listeners", lambda: self.side.coordinator(JOBS))
        self.queue.session = self.session()

    def start(self) -> int:
        [group] = self.queue.session.ask(
            "DescribeShareGroupOffsets", self.queue.offsets(), self.queue.coordinator
        )["groups"]
        return max((topic["partitions"][0]["start_offset"] for topic in group["topics"]), default=-1)

    def work_off(self, worker: Worker, end: int) -> list[int]:
        """Accepts all records until the queue starts at `end`, and returns their offsets."""
        seen: list[int] = []

        def is_done() -> bool:
            seen.extend(offsets := peek(worker))
            assert not offsets or not settle(worker, offsets)
            return self.start() == end

        until(f"the start {end}", is_done)
        return sorted(seen)


def peek(worker: Worker) -> list[int]:
    """Fetches once."""
    return [offset for offset, _ in deliveries(worker.ask(FETCH))]


def settle(worker: Worker, offsets: list[int], verdict: int = ACCEPT) -> int:
    """Returns the error code."""
    found = summary(worker.ask(ACKNOWLEDGE, *((one, one, [verdict]) for one in offsets)))
    return int(found["error_code"] or sum(found["partitions"]["error_code"]))
