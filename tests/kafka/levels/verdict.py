"""Judges what the clients got, and makes a table of it."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from .tour import READ_ONLY, Course, Stay
from .traffic import VALUE_BYTES, Reading, Traffic

# Of the rate in the first stay. It allows for a stall of a quarter of the stay at its end.
RATE_SHARE_MIN = 0.75
# A delay may be this multiple of the same delay in the first stay, plus its allowance.
DELAY_FACTOR = 3


@dataclass(frozen=True)
class Quantile:
    name: str
    share: float
    # For other work on the machine, which delays a few records much more than most.
    allowance_s: float


QUANTILES = (Quantile("median", 0.5, 0.25), Quantile("p90", 0.9, 1.0), Quantile("worst", 1.0, 3.0))


@dataclass(frozen=True)
class Figures:
    """What one client got in one stay."""

    bytes_per_s: float
    # Of the records that were due in the stay, sorted. A record that never arrived has infinity.
    delays_s: Sequence[float]
    error_count: int
    retried: Counter[str]

    def delay_s(self, quantile: Quantile) -> float:
        return self.delays_s[round(quantile.share * (len(self.delays_s) - 1))]


def measure(traffic: Traffic, stay: Stay, course: Course) -> Figures:
    arrivals = [traffic.arrived_at(number) for number in range(traffic.offered_count)]
    arrived_count = sum(stay.began <= at < stay.ended for at in arrivals)
    due = traffic.due_between(stay.began, stay.ended)
    # Clients are refused before health shows the level.
    since = course.outage_began if stay.level == READ_ONLY else stay.began
    return Figures(
        bytes_per_s=arrived_count * VALUE_BYTES / (stay.ended - stay.began),
        delays_s=sorted(traffic.arrived_at(number) - traffic.due_at(number) for number in due),
        error_count=sum(since <= error.at < stay.ended for error in traffic.errors),
        retried=Counter(retry.text for retry in traffic.retries if since <= retry.at < stay.ended),
    )


def table(traffics: Sequence[Traffic], course: Course) -> str:
    delay_titles = "".join(f"{quantile.name + ' ms':>11}" for quantile in QUANTILES)
    lines = [f"{'level':27}{'client':22}{'kB/s':>6}{delay_titles}{'errors':>8}  retried"]
    for stay in course.stays:
        title = f"{stay.name}, {stay.ended - stay.began:.0f} s"
        for traffic in traffics:
            got = measure(traffic, stay, course)
            rate = f"{got.bytes_per_s / 1000:6.0f}"
            delays = "".join(f"{1000 * got.delay_s(quantile):11.0f}" for quantile in QUANTILES)
            retried = ", ".join(sorted(got.retried))
            lines.append(f"{title:27}{traffic.client.name:22}{rate}{delays}{got.error_count:8}  {retried}")
            title = ""
    if course.catch_up_s is not None:
        lines.append(f"all clients had caught up {course.catch_up_s:.1f} s after the end of read-only")
    return "\n".join(line.rstrip() for line in lines)


def faults_of_stays(traffics: Sequence[Traffic], course: Course) -> Iterator[str]:
    for stay in course.stays:
        for traffic in traffics:
            judge = faults_when_refused if stay.level == READ_ONLY else faults_when_admitted
            if faults := list(judge(traffic, stay, course)):
                yield f"{stay.name}: {traffic.client.name}: {'; '.join(faults)}"


def faults_when_admitted(traffic: Traffic, stay: Stay, course: Course) -> Iterator[str]:
    got = measure(traffic, stay, course)
    normal = measure(traffic, course.stays[0], course)
    if got.bytes_per_s < RATE_SHARE_MIN * normal.bytes_per_s:
        yield f"{got.bytes_per_s / normal.bytes_per_s:.0%} of the normal rate"
    for quantile in QUANTILES:
        limit_s = DELAY_FACTOR * normal.delay_s(quantile) + quantile.allowance_s
        if got.delay_s(quantile) > limit_s:
            yield f"{quantile.name} delay {got.delay_s(quantile):.2f} s, limit {limit_s:.2f} s"
            break
    if traffic.client.disk_full in got.retried:
        yield f"refused with {traffic.client.disk_full}"


def faults_when_refused(traffic: Traffic, stay: Stay, course: Course) -> Iterator[str]:
    if traffic.client.disk_full not in measure(traffic, stay, course).retried:
        yield f"the writer was not refused with {traffic.client.disk_full}"
    due = traffic.due_between(stay.began, stay.ended)
    if taken := [number for number in due if traffic.read_at.get(number, math.inf) < stay.ended]:
        yield f"the full disks took {len(taken)} records"


def faults_of_history(traffic: Traffic) -> Iterator[str]:
    """Every record must be acknowledged, and be read once and in the order of its partition."""
    if traffic.errors:
        yield f"{len(traffic.errors)} errors, the first: {traffic.errors[0].text}"
    if (status := traffic.writer.process.poll()) != 0:
        yield "the writer does not finish" if status is None else f"the writer ended with {status}"
    if (status := traffic.reader.process.poll()) is not None:
        yield f"the reader ended with {status}"
    offered = set(range(traffic.offered_count))
    counts = Counter(reading.number for reading in traffic.readings)
    wrong = {
        "were not read": offered - counts.keys(),
        "were read, but never written": counts.keys() - offered,
        "were read twice": {
            number for number, count in counts.items() if count > 1 and not may_repeat(traffic, number)
        },
        "were read out of order": out_of_order(traffic),
    }
    if traffic.client.prints_acknowledgements:
        wrong["were not acknowledged"] = offered - traffic.acknowledged_at.keys()
    for what, numbers in wrong.items():
        if numbers:
            yield f"{len(numbers)} records {what}, such as {sorted(numbers)[:5]}"


def may_repeat(traffic: Traffic, number: int) -> bool:
    """True if a writer without idempotence retried an unknown outcome while the record was in flight."""
    in_flight = (
        retry for retry in traffic.retries if traffic.due_at(number) <= retry.at <= traffic.arrived_at(number)
    )
    is_in_doubt = any(retry.text not in traffic.client.not_written for retry in in_flight)
    return is_in_doubt and not traffic.client.is_idempotent


def out_of_order(traffic: Traffic) -> set[int]:
    """Offsets must rise in each partition. For an idempotent writer, so must the numbers."""
    numbers = set()
    latest: dict[int, Reading] = {}
    for reading in traffic.readings:
        if before := latest.get(reading.partition):
            is_overtaken = traffic.client.is_idempotent and reading.number < before.number
            if is_overtaken or reading.offset <= before.offset:
                numbers.add(reading.number)
        latest[reading.partition] = reading
    return numbers
