"""Runs rows on both servers in turns, and makes a Markdown table of the medians."""

import contextlib
import dataclasses
import itertools
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from client import Missing

from .rows import Row
from .servers import Result
from .sites import Setup, Site, kafka_site, plimsoll_site

OURS, KAFKA, OTHER = "Plimsoll", "Kafka", "other build"


@dataclass(frozen=True)
class Plan:
    binary: Path
    builds: Path
    rounds: int
    # KAFKA, OTHER, or nothing.
    rival: str | None
    against: Path | None
    # Multiplies the time for which each setup warms Kafka.
    warm_factor: float
    is_smoke: bool


@dataclass
class Cell:
    """The rounds of one row on one server."""

    results: list[Result] = field(default_factory=list)
    has_failed: bool = False
    is_skipped: bool = False

    def medians(self, row: Row) -> list[float]:
        if self.has_failed or not self.results:
            return []
        return [statistics.median(map(figure.of, self.results)) for figure in row.figures]

    def text(self, row: Row) -> str:
        if self.has_failed:
            return "**failed**"
        return "skipped" if self.is_skipped else "; ".join(map(rounded, self.medians(row)))


def rounded(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


class Table:
    def __init__(self, rows: Sequence[Row], plan: Plan) -> None:
        self._plan = plan
        self._rows = [
            dataclasses.replace(row, given=row.given.tiny()) if plan.is_smoke else row for row in rows
        ]
        self._cells = {(row.name, title): Cell() for row in rows for title in (OURS, plan.rival)}
        self._began = time.monotonic()

    def has_failed(self) -> bool:
        return any(cell.has_failed for cell in self._cells.values())

    def run(self) -> None:
        for setup, rows in itertools.groupby(self._rows, lambda row: row.setup):
            self._run_setup(setup, list(rows))

    def _say(self, text: str) -> None:
        print(f"[{time.monotonic() - self._began:4.0f} s] {text}", file=sys.stderr, flush=True)

    def _rows_of(self, title: str, rows: Sequence[Row]) -> list[Row]:
        return [row for row in rows if row.has_kafka or title != KAFKA]

    def _run_setup(self, setup: Setup, rows: Sequence[Row]) -> None:
        with contextlib.ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="plimsoll-bench-")))
            sites = self._start(stack, folder, setup, rows)
            for site in sites:
                if site.is_kafka and setup.warm_s:
                    self._warm(site, [row for row in self._rows_of(KAFKA, rows) if row.warms_kafka])
                site.is_timed = not self._plan.is_smoke
                site.until_quiet()
            # Kafka does not survive small disks.
            rounds = 1 if setup.disk_mib else self._plan.rounds
            for row, number in itertools.product(rows, range(rounds)):
                for site in reversed(sites) if number % 2 else sites:
                    if self._rows_of(site.title, [row]):
                        self._measure(row, site)

    def _start(
        self, stack: contextlib.ExitStack, folder: Path, setup: Setup, rows: Sequence[Row]
    ) -> list[Site]:
        """Returns the clusters that have started. The rows of the others fail."""
        plan, sites = self._plan, list[Site]()
        for title in filter(None, (OURS, plan.rival)):
            if not self._rows_of(title, rows) or (title != OURS and not sites):
                continue
            self._say(f"{setup.name}: {title} starts")
            own = folder / str(len(sites))
            binary = plan.against if title == OTHER and plan.against else plan.binary
            try:
                site = (
                    kafka_site(sites[0], own)
                    if title == KAFKA
                    else plimsoll_site(title, binary, plan.builds, own, setup)
                )
                sites.append(stack.enter_context(site))
            except Exception as error:
                is_missing = isinstance(error, Missing)
                print(f"SKIPPED bench: {error}" if is_missing else f"FAILED: {error!r}", file=sys.stderr)
                for row in self._rows_of(title, rows):
                    self._cells[row.name, title] = Cell(has_failed=not is_missing, is_skipped=is_missing)
        return sites

    def _warm(self, kafka: Site, rows: Sequence[Row]) -> None:
        """Gives the JVM the time to compile what these rows use."""
        ends = time.monotonic() + kafka.setup.warm_s * self._plan.warm_factor
        kafka.is_timed = False
        for number, row in enumerate(itertools.cycle(rows)):
            if number >= len(rows) and time.monotonic() > ends:
                return self._say(f"{kafka.setup.name}: Kafka has warmed up in {number} runs")
            # A row that fails here fails again when it counts.
            with contextlib.suppress(Exception):
                row.measure(kafka, row.given)

    def _measure(self, row: Row, site: Site) -> None:
        cell = self._cells[row.name, site.title]
        if cell.has_failed:
            return
        try:
            result = row.measure(site, row.given)
            # What these servers still do would count for the other ones.
            site.until_quiet()
            figures = ", ".join(f"{rounded(figure.of(result))} {figure.unit}" for figure in row.figures)
        except Exception as error:
            cell.has_failed = True
            return self._say(f"{row.name}: {site.title} FAILED: {type(error).__name__}: {error}")
        cell.results.append(result)
        details = " ".join(f"{name}={rounded(value)}" for name, value in result.items())
        self._say(f"{row.name}: {site.title} {figures} ({details})")

    def markdown(self) -> str:
        rival = self._plan.rival
        heads = ["row", "input", "figure", OURS, *([rival, "ratio"] if rival else [])]
        lines = [heads, ["---"] * len(heads), *map(self._line, self._rows)]
        return "\n".join(f"| {' | '.join(line)} |" for line in lines)

    def _line(self, row: Row) -> list[str]:
        ours, theirs = (self._cells[row.name, title] for title in (OURS, self._plan.rival))
        about = re.sub(
            r"(?<![\d,])(1 (?:partition|worker|producer))s", r"\1", row.about.format(**vars(row.given))
        )
        line = [f"`{row.name}`", about, "; ".join(figure.unit for figure in row.figures), ours.text(row)]
        pairs = zip(ours.medians(row), theirs.medians(row), strict=False)
        ratios = "; ".join(f"{one / other:.2f}" if other else "-" for one, other in pairs)
        return [*line, theirs.text(row), ratios] if self._plan.rival else line
