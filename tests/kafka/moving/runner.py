"""Runs the cases of this folder."""

import contextlib
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from outcomes import run_each
from side import Side
from testbed.cluster import Cluster

from . import copies, from_kafka, losses
from .move import Move
from .sources import Kafka, OtherPlimsoll

MIRRORS: dict[str, Sequence[Callable[[Move], None]]] = {
    "mirror": losses.CASES,
    "mirror-kafka": [*losses.CASES, *from_kafka.CASES],
}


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

        return run_each(name, copies.CASES, given, only, 4) + run_each(name, MIRRORS[name], given, only)
