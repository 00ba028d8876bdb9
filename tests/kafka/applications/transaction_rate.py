"""Measures transactions a second on three nodes, beside Apache Kafka with the same client.

Usage: python -m applications.transaction_rate BINARY BUILDS [SECONDS]
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from client import Missing
from figures import figure, ratios
from oracle.apache import FAST_JAVA, THREE_COPIES, apache_kafka
from testbed.cluster import Cluster

from .downloads import java
from .observer import Observer

NODES, ROUNDS, BAR = 3, 3, 1.5
PRODUCERS = (1, 8)


def rates(builds: Path, servers: str, seconds: int) -> dict[int, list[float]]:
    """Returns the result of each round, by number of producers. A first round warms the servers up."""
    Observer(servers).create("rate", 3)

    def measure(producers: int, seconds: int) -> float:
        arguments = [servers, "rate", str(producers), str(seconds), str(seconds)]
        command = [*java(builds, FAST_JAVA), "Transactions", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120 + 2 * seconds)
        if done.returncode:
            raise RuntimeError(done.stderr[-4000:])
        return float(done.stdout)

    measure(max(PRODUCERS), 2 * seconds)
    return {producers: [measure(producers, seconds) for _ in range(ROUNDS)] for producers in PRODUCERS}


def main(binary: Path, builds: Path, seconds: int) -> None:
    with tempfile.TemporaryDirectory(prefix="plimsoll-transactions-") as folder:
        with Cluster(binary, Path(folder, "plimsoll"), NODES, byte_limit=None) as cluster:
            ours = rates(builds, cluster.servers, seconds)
        with apache_kafka(builds, Path(folder, "kafka"), NODES, THREE_COPIES, FAST_JAVA) as addresses:
            theirs = rates(builds, ",".join(addresses), seconds)
    for producers in PRODUCERS:
        name = f"transactions_{producers}_producers"
        figure(f"{name}_per_s", ours[producers])
        figure(f"{name}_kafka_per_s", theirs[producers])
        figure(f"{name}_to_kafka", ratios(ours[producers], theirs[producers]), at_least=BAR)


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]) if len(sys.argv) > 3 else 5)
    except Missing as why:
        print(f"SKIPPED transactions: {why}")
