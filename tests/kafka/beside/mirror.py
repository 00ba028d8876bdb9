"""`plimsoll mirror` beside MirrorMaker 2. Usage: python -m beside.mirror BINARY BUILDS.

Both copy the same topic from one broker of Kafka to one node.
"""

import re
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import OffsetSpec

from applications.downloads import connect_class
from applications.mirror import recipe
from applications.program import Program, running, write_properties
from figures import figure, ratios
from oracle.apache import FAST_JAVA
from side import Side
from testbed.cluster import Cluster

from .servers import Clients, of_kafka
from .speed import SMALL_BATCHES

ROUNDS, SECONDS = 3, 6
OWN_TOPICS = (
    "checkpoints.topic",
    "heartbeats.topic",
    "offset-syncs.topic",
    "offset.storage",
    "status.storage",
    "config.storage",
)


def records_in(side: Side, topic: str) -> int:
    asked = {TopicPartition(topic, index): OffsetSpec.latest() for index in side.partitions(topic)}
    try:
        return sum(one.result().offset for one in side.admin.list_offsets(asked).values())
    except (KafkaException, ValueError):
        return 0


class UnsyncedCluster(Cluster):
    def start_all(self) -> None:
        super().start_all()
        self.plimsoll("topic", "defaults", "set", "--flush", "os")


def mib_s(program: Program, cluster: Cluster, topic: str, records: int) -> float:
    """Counts only the second half, so that the JVM is warm. A record has 1 KiB."""
    here = Side(cluster.servers)
    program.until("half of the copy", lambda: records_in(here, topic) > records / 2, 300)
    left, began = records - records_in(here, topic), time.monotonic()
    program.until("the copy", lambda: records_in(here, topic) >= records, 300)
    return left / 1024 / (time.monotonic() - began)


def measure(binary: Path, builds: Path, folder: Path) -> None:
    with of_kafka(Clients(builds), builds, folder / "kafka", 1) as (kafka, _):

        def fill(topic: str, partitions: int) -> int:
            kafka.create(topic, partitions, 1)
            kafka.load("produce", topic=topic, seconds=SECONDS, **SMALL_BATCHES)
            return records_in(Side(kafka.seeds), topic)

        def ours(cluster: Cluster, topic: str, verb: str = "run") -> list[str]:
            return [
                str(binary),
                "mirror",
                verb,
                "--from",
                kafka.seeds,
                "--topics",
                topic,
                "--controller",
                *cluster.controllers,
            ]

        def theirs(cluster: Cluster, topic: str) -> list[str]:
            settings = recipe(kafka.seeds, cluster.servers) | {
                f"{it}.replication.factor": 1 for it in OWN_TOPICS
            }
            # MirrorMaker's default. The exact translation of the recipe would slow it down.
            settings |= {"topics": topic, "offset.lag.max": 100, "tasks.max": 2}
            file = write_properties(cluster.folder / "mm2.properties", settings)
            return [
                *FAST_JAVA,
                *connect_class(builds, "mirror.MirrorMaker")[-3:],
                file,
                "--clusters",
                "plimsoll",
            ]

        records, rates = fill("few", 12), []
        for number in range(2 * ROUNDS):
            with (
                tempfile.TemporaryDirectory() as own,
                UnsyncedCluster(binary, Path(own), 1, byte_limit=None) as cluster,
                running(ours(cluster, "few") if number % 2 else theirs(cluster, "few"), Path(own)) as program,
            ):
                rates.append(mib_s(program, cluster, "few", records))
        figure("mirror_mib_s", rates[1::2])
        figure("mirror_to_mirror_maker", ratios(rates[1::2], rates[::2]), at_least=2)
        kafka.load("delete", topic="few")
        records = fill("many", 1000)
        with (
            UnsyncedCluster(binary, folder / "many", 1, byte_limit=None) as cluster,
            running(ours(cluster, "many"), folder) as program,
        ):
            figure("mirror_1000_partitions_mib_s", [mib_s(program, cluster, "many", records)])
            [peak] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{program.process.pid}/status").read_text())
            figure("mirror_1000_partitions_peak_mib", [int(peak) / 1024], at_most=128)
            began = time.monotonic()
            cluster.plimsoll(*ours(cluster, "many", "promote")[1:])
            figure("mirror_1000_partitions_promotion_s", [time.monotonic() - began], at_most=5)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="plimsoll-beside-") as scratch:
        measure(Path(sys.argv[1]), Path(sys.argv[2]), Path(scratch))
