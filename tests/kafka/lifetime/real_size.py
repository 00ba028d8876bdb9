"""One node runs full at a real size, is killed, serves all from a cold page cache, and gets room again.

Usage: python -m lifetime.real_size BINARY TOOLS [--gib 20]. `scripts/bench real-size` starts it.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from cases import expect
from figures import figure
from side import await_disk
from testbed.cluster import Cluster

TOPIC, NODE, RECORD_BYTES = "large", "spu-1", 1024
# A volume refuses records at 5 % of free space.
USED_SHARE = 0.95
LIMIT_S = 1800


def fill(cluster: Cluster, byte_limit: int) -> int:
    """Writes until the node refuses. Returns the number of acknowledged records."""
    command = [str(cluster.binary), "bench", "produce", TOPIC, "--on-full=fail", "--output=json"]
    command += [f"--size={RECORD_BYTES}", f"--records={byte_limit // RECORD_BYTES}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, env=cluster.environment)
    summary = json.loads(done.stdout)
    assert "DISK_FULL" in summary["refused_by_reason"], summary
    return int(summary["acked"])


def drop_from_cache(folder: Path) -> None:
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def peak_mib(cluster: Cluster) -> float:
    status = Path(f"/proc/{cluster.running[NODE].pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) / 1024


def seconds_of(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def measure(cluster: Cluster, byte_limit: int) -> None:
    def serve_again() -> None:
        cluster.start_node(0)
        cluster.plimsoll("consume", TOPIC, "--from=earliest", "--count=1", "--format=%o")

    def make_room() -> None:
        cluster.plimsoll("topic", "trim", TOPIC, "--all")
        cluster.plimsoll("produce", TOPIC, stdin="one more\n")

    cluster.plimsoll("topic", "create", TOPIC)
    acknowledged = fill(cluster, byte_limit)
    await_disk(cluster, 1, is_full=True)
    figure("real_size_gib", [acknowledged * RECORD_BYTES / 2**30])
    figure("real_size_writing_peak_mib", [peak_mib(cluster)])

    cluster.kill(NODE)
    drop_from_cache(cluster.folder / NODE)
    figure("real_size_first_read_s", [seconds_of(serve_again)], at_most=0.3)
    read = json.loads(cluster.plimsoll("bench", "consume", TOPIC, "--output=json", limit_s=LIMIT_S))
    expect(read["records"], acknowledged)
    figure("real_size_cold_read_mib_s", [read["bytes_per_s"] / 2**20])
    figure("real_size_room_again_s", [seconds_of(make_room)])
    figure("real_size_reading_peak_mib", [peak_mib(cluster)], at_most=65)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m lifetime.real_size", description=__doc__)
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("tools", type=Path, help="the folder of the Kafka clients, which each benchmark gets")
    parser.add_argument("--gib", type=float, default=20, help="size of the records on the disk")
    given = parser.parse_args()
    byte_limit = int(given.gib * 2**30 / USED_SHARE)
    with tempfile.TemporaryDirectory(prefix="plimsoll-real-size-") as folder:
        if shutil.disk_usage(folder).free < byte_limit * 1.1:
            print(f"SKIPPED real-size: {folder} needs {byte_limit * 1.1 / 2**30:.0f} GiB of free space")
            return 0
        with Cluster(given.binary, Path(folder), 1, byte_limit=byte_limit) as cluster:
            measure(cluster, byte_limit)
    return 0


if __name__ == "__main__":
    sys.exit(main())
