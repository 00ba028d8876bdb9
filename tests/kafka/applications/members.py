"""A producer and two members of a group: the Java client, or kafkajs."""

import contextlib
import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .downloads import java, node_modules
from .program import Program, running
from .trial import PARTITIONS, Place, Trial, expect_same

GROUP = "members"
SHARE = PARTITIONS // 2


@dataclass
class Members:
    """See `Members.java`."""

    program: Program
    # Without idempotence, a retry may store a number twice.
    idempotent: bool = True
    # kafkajs joins its group again whenever the coordinator moves, and then reads from its last commit.
    rejoins: bool = False
    group: str = GROUP

    def until_both_have_a_share(self) -> None:
        def shares() -> list[int]:
            return list({member: int(count) for _, member, count in self.program.events("has")}.values())

        self.program.until("a share for each member", lambda: shares() == [SHARE] * 2)

    def put(self, number: int) -> None:
        self.program.tell(str(number))

    def results(self) -> list[int]:
        return [number for _, number in self.places("read")]

    def places(self, kind: str) -> list[tuple[tuple[int, int], int]]:
        """Returns partition and offset, and the number, of each event of this kind."""
        return [((int(at), int(offset)), int(n)) for _, at, offset, n in self.program.events(kind)]

    def check(self, trial: Trial) -> None:
        trial.until("all acknowledgements", lambda: len(self.places("acknowledged")) == trial.count)
        stored = trial.stored()
        lost = [(place, n) for place, n in self.places("acknowledged") if stored.get(place) != n]
        expect_same("acknowledged records that are not at their offset", lost, [])
        numbers = stored.values() if self.idempotent else set(stored.values())
        expect_same("numbers in the topic", numbers, range(trial.count))
        trial.until("the last commit", lambda: trial.committed() == len(stored))
        read = self.places("read")
        expect_same("records that were read", set(read) if self.rejoins else read, stored.items())
        expect_same("reads out of order", self.out_of_order(), [])
        if not self.rejoins:
            expect_same("rebalances", self.rebalances(), [])

    def rebalances(self) -> list[str]:
        """Returns the changes of shares after the first record. Apache Kafka has none in these faults."""
        events = self.program.events("has", "read")
        later = itertools.dropwhile(lambda event: event[0] != "read", events)
        return [" ".join(event) for event in later if event[0] == "has" and int(event[2]) != SHARE]

    def out_of_order(self) -> list[str]:
        """Returns the reads that skip a record, or go back behind a commit that was acknowledged."""
        ends, commits, wrong = [0] * PARTITIONS, [0] * PARTITIONS, []
        for event in self.program.events("read", "committed"):
            partition, offset = int(event[1]), int(event[2])
            if event[0] == "committed":
                commits[partition] = offset
                continue
            if not commits[partition] <= offset <= ends[partition]:
                wrong.append(" ".join(event))
            ends[partition] = max(ends[partition], offset + 1)
        return wrong


@contextlib.contextmanager
def java_members(place: Place, protocol: str, acks: str = "all") -> Iterator[Members]:
    command = [*java(place.builds), "Members", place.cluster.servers, GROUP, protocol, acks]
    with running(command, place.folder) as program:
        members = Members(program, idempotent=acks == "all")
        members.until_both_have_a_share()
        yield members


@contextlib.contextmanager
def kafkajs_members(place: Place) -> Iterator[Members]:
    command = ["node", str(Path(__file__).with_name("members.js")), place.cluster.servers, GROUP]
    with running(command, place.folder, NODE_PATH=str(node_modules(place.builds))) as program:
        members = Members(program, rejoins=True)
        members.until_both_have_a_share()
        yield members
