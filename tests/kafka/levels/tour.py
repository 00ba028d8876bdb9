"""Takes the disks of a cluster through the levels, and notes what the cluster says at each."""

import contextlib
import json
import subprocess
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from large_disks import leave_free
from testbed.cluster import COMMAND_MAX_S, Cluster

from .traffic import Traffic, new_reader

DISK_GIB = 1000
NORMAL, RECLAIM, THROTTLE, READ_ONLY = "normal", "reclaim", "throttle", "read-only"

LOOK_AGAIN_S = 1
# A volume may pass through a level on its way to another. It has arrived after this many looks in a row.
LOOKS_TO_ARRIVE = 3
# From the last of these looks on.
STAY_S = 8
# A longer way to a level is judged by itself, or it would hide a bad stay.
LONG_WAY_S = 15
# JVMs start slowly on a busy machine.
START_MAX_S = 90
LEVEL_MAX_S = 90
# The last records of a stay get this time to arrive, before the disks change again.
STRAGGLERS_MAX_S = 3
# Clients pause for up to 5 s between tries at a full disk, and then have a backlog to send.
CATCH_UP_MAX_S = 45
# A client has caught up when it lags by less than this.
LAG_MAX_S = 1.5
# Keeps the stay at read-only far below 120 s, after which Java and the SDK give up a record.
NEW_READERS_MAX_S = 40
END_MAX_S = 30


@dataclass(frozen=True)
class Step:
    name: str
    level: str
    free_gib: int


# On these disks the levels begin at 100, 50 and 20 GiB of free space, and each ends 20 GiB higher.
STEPS = (
    Step("normal", NORMAL, DISK_GIB),
    Step("reclaim", RECLAIM, 90),
    Step("throttle", THROTTLE, 35),
    Step("read-only", READ_ONLY, 10),
    Step("throttle again", THROTTLE, 43),
    Step("reclaim again", RECLAIM, 90),
    Step("normal again", NORMAL, DISK_GIB),
)


@dataclass(frozen=True)
class Stay:
    """A time in which the clients are measured."""

    name: str
    level: str
    began: float
    ended: float


@dataclass
class Course:
    """What happened on one tour, and when."""

    stays: list[Stay] = field(default_factory=list)
    # The time at which the disks began to go to read-only.
    outage_began: float = float("inf")
    catch_up_s: float | None = None
    faults: list[str] = field(default_factory=list)

    def fault(self, text: str) -> None:
        if text not in self.faults:
            self.faults.append(text)


class Tour:
    """Goes on after a fault if it can, so that one run shows all faults."""

    def __init__(self, cluster: Cluster, disks: Sequence[Path], traffics: Sequence[Traffic]) -> None:
        self._cluster = cluster
        self._disks = disks
        self._traffics = traffics
        self._step = STEPS[0]
        self.course = Course()

    def run(self) -> None:
        late = self._catch_up(START_MAX_S)
        assert not late, f"no steady flow of records at the start: {late}"
        for step in STEPS:
            follows_outage = self._step.level == READ_ONLY
            self._step = step
            if step.level == READ_ONLY:
                self._visit_read_only()
            elif follows_outage:
                self._recover()
            else:
                self._visit()
        for traffic in self._traffics:
            traffic.end_input()
        self._wait(lambda: all(traffic.has_ended() for traffic in self._traffics), END_MAX_S)
        self._check_events()

    def _visit(self) -> None:
        """Measures from the first change of the file on, because writers must not notice that either."""
        began = time.monotonic()
        self._go_to_level()
        reached = time.monotonic()
        if reached - began > LONG_WAY_S:
            self.course.stays.append(Stay(f"way to {self._step.name}", self._step.level, began, reached))
            began = reached
        self._stay(began)
        self._await_records(STRAGGLERS_MAX_S)

    def _visit_read_only(self) -> None:
        self.course.outage_began = time.monotonic()
        self._go_to_level()
        # The steady readers get nothing new here. New readers show that reading goes on.
        with contextlib.ExitStack() as ends:
            unread = {traffic.client.name: set(traffic.read_at.copy()) for traffic in self._traffics}
            readers = {
                traffic.client.name: ends.enter_context(
                    new_reader(self._cluster, traffic.client, "new-reader")
                )
                for traffic in self._traffics
            }

            def have_read_all() -> bool:
                for name, reader in readers.items():
                    unread[name] -= {int(words[1]) for words in reader.events("read")}
                return not any(unread.values())

            self._stay(time.monotonic())
            if not self._wait(have_read_all, NEW_READERS_MAX_S):
                counts = {name: len(numbers) for name, numbers in unread.items() if numbers}
                self._fault(f"new readers lack records: {counts}")

    def _recover(self) -> None:
        began = time.monotonic()
        self._go_to_level()
        if late := self._catch_up(CATCH_UP_MAX_S):
            self._fault(f"not caught up after {CATCH_UP_MAX_S} s: {', '.join(late)}")
        else:
            self.course.catch_up_s = time.monotonic() - began
        self._stay(time.monotonic())
        self._await_records(STRAGGLERS_MAX_S)

    def _go_to_level(self) -> None:
        with ThreadPoolExecutor(len(self._disks)) as pool:
            list(pool.map(lambda disk: leave_free(disk, self._step.free_gib << 30), self._disks))
        looks: deque[bool] = deque(maxlen=LOOKS_TO_ARRIVE)

        def has_arrived() -> bool:
            looks.append(self._look())
            return looks.count(True) == LOOKS_TO_ARRIVE

        is_there = self._wait(has_arrived, LEVEL_MAX_S, LOOK_AGAIN_S)
        assert is_there, f"{self._step.name}: health does not name the level:\n{self._health()}"

    def _stay(self, began: float) -> None:
        ends = time.monotonic() + STAY_S
        looks = []
        while time.monotonic() < ends:
            time.sleep(LOOK_AGAIN_S)
            looks.append(self._look())
        self.course.stays.append(Stay(self._step.name, self._step.level, began, time.monotonic()))
        # On a busy machine a late sample of the free space may change the level for a moment.
        if looks.count(False) > len(looks) // 3:
            self._fault(f"health named the level in only {looks.count(True)} of {len(looks)} looks")

    def _look(self) -> bool:
        """Notes any blame for a topic. Returns whether every disk has the finding of the step's level."""
        levels = []
        volumes = json.loads(self._cluster.plimsoll("disk", "-o", "json"))["volumes"]
        for finding in json.loads(self._health("-o", "json"))["findings"]:
            names = [member["name"] for member in finding["members"]]
            if finding["code"] == "TOPIC_FILLS_DISK":
                self._fault("health blames a topic for another program's file (TOPIC_FILLS_DISK)")
            elif finding["code"] == "DISK_FULL":
                levels += [READ_ONLY for _ in names]
            elif finding["code"] == "DISK_NEARFULL":
                levels += [it["level"] for it in volumes if f"spu {it['spu']} {it['path']}" in names]
        levels += [NORMAL] * (len(self._disks) - len(levels))
        return set(levels) == {self._step.level}

    def _health(self, *flags: str) -> str:
        # The exit code is the verdict, so it is no failure.
        command = [str(self._cluster.binary), "cluster", "health", *flags]
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=COMMAND_MAX_S, env=self._cluster.environment
        )
        assert done.stdout, f"health has no answer: {done.stderr}"
        return done.stdout

    def _check_events(self) -> None:
        """Finds a blame that began and ended between two looks."""
        listing = self._cluster.plimsoll("events", "--kind", "topic_state", "-o", "json")
        if topics := sorted({event["topic"] for event in json.loads(listing)["events"]}):
            self.course.fault(f"events blame topics for another program's file: {', '.join(topics)}")

    def _catch_up(self, seconds: float) -> list[str]:
        """Waits until no client has a backlog. Returns the names of the clients that still have one."""
        ends = time.monotonic() + seconds
        while True:
            late = self._await_records(LAG_MAX_S)
            if not late or time.monotonic() > ends:
                return late

    def _await_records(self, seconds: float) -> list[str]:
        """Waits for the records that are due now. Returns the names of the clients that still lack some."""
        now = time.monotonic()

        def late() -> list[str]:
            return [traffic.client.name for traffic in self._traffics if not traffic.has_delivered(now)]

        self._wait(lambda: not late(), seconds)
        return late()

    def _wait(self, holds: Callable[[], bool], seconds: float, pause_s: float = 0.2) -> bool:
        ends = time.monotonic() + seconds
        while not holds():
            if time.monotonic() > ends:
                return False
            time.sleep(pause_s)
        return True

    def _fault(self, text: str) -> None:
        self.course.fault(f"{self._step.name}: {text}")
