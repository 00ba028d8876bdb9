"""Runs the cases of this folder."""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from outcomes import run_each
from side import Side
from testbed.cluster import Cluster

from . import copies, from_kafka, losses, verdicts, versions, ways_back
from .move import Move
from .sources import Kafka, OtherPlimsoll

VERSIONS = "mirror-versions"
MIRRORS: dict[str, Sequence[Callable[[Move], None]]] = {
    "mirror": [
        *losses.CASES,
        ways_back.the_check_of_the_way_back_finds_each_loss,
        ways_back.a_fail_back_saves_the_lost_tail_and_makes_a_standby_again,
    ],
    "mirror-kafka": [
        *losses.CASES,
        *from_kafka.CASES,
    ],
}


def run_versions(binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    @contextlib.contextmanager
    def given(case: str) -> Iterator[versions.Given]:
        with contextlib.ExitStack() as ends:
            cluster = ends.enter_context(Cluster(binary, folder / case, 1, auto_create=False))
            yield versions.Given(cluster, builds, case, ends)

    folder.mkdir(exist_ok=True)
    return run_each(VERSIONS, versions.CASES, given, only)


def run_mirror(name: str, binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    with contextlib.ExitStack() as ends:
        cluster = ends.enter_context(Cluster(binary, folder, 2, auto_create=False))
        other = Cluster(binary, folder / "source", 1, auto_create=False, tls=name != "mirror")
        source = (
            OtherPlimsoll(ends.enter_context(other))
            if name == "mirror"
            else Kafka(builds, other.folder, other.certs, ends)
        )

        def given(case: str) -> contextlib.nullcontext[Move]:
            return contextlib.nullcontext(Move(source, cluster, Side(cluster.servers), builds, case))

        return run_each(name, [*copies.CASES, *verdicts.CASES], given, only, 4) + run_each(
            name, MIRRORS[name], given, only
        )
