"""Runs the cases of this folder."""

import contextlib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from outcomes import run_each

from . import as_fixture, at_a_terminal, on_disks, unattended
from .laptop import Laptop

STANDALONE = "standalone"


def run_standalone(binary: Path, folder: Path, only: list[str]) -> Counter[str]:
    @contextlib.contextmanager
    def laptop(case: str) -> Iterator[Laptop]:
        with contextlib.ExitStack() as ends:
            yield Laptop(binary.resolve(), folder / case, ends)

    cases = [*on_disks.CASES, *as_fixture.CASES, *at_a_terminal.CASES, *unattended.CASES]
    return run_each(STANDALONE, cases, laptop, only)
