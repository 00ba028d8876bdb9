"""Plimsoll beside Apache Kafka. `scripts/bench beside-kafka drill` starts it."""

import argparse
import tempfile
from pathlib import Path

from client import Missing

from . import drill, speed


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m beside", description=__doc__)
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("builds", type=Path, help="folder for the clients and for Apache Kafka")
    parser.add_argument("--drill", action="store_true", help="fill the disks, and measure no speed")
    parser.add_argument("--nodes", type=int, nargs="+", choices=(1, 3), default=[1, 3])
    parser.add_argument("--workloads", nargs="+", choices=speed.ALL, default=list(speed.WORKLOADS))
    parser.add_argument("--warm-rounds", type=int, default=4, help="least rounds that warm Kafka")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="length of each workload")
    parser.add_argument("--against", type=Path, help="absolute path of another plimsoll, in place of Kafka")
    given = parser.parse_args()
    if given.rounds < 1 or given.warm_rounds < 1 or not 0 < given.seconds <= 50:
        parser.error("a run needs at least one round, and a workload takes up to 50 seconds")
    plan = speed.Plan(given.workloads, given.warm_rounds, given.rounds, given.seconds, given.against)
    for nodes in [drill.NODES] if given.drill else given.nodes:
        with tempfile.TemporaryDirectory(prefix="plimsoll-beside-") as folder:
            if given.drill:
                drill.measure(given.binary, given.builds, Path(folder))
            else:
                speed.measure(given.binary, given.builds, Path(folder), nodes, plan)


try:
    main()
except Missing as why:
    print(f"SKIPPED beside-kafka: {why}")
