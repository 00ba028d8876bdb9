"""How many tests this machine can run side by side, and which ones it can't run at all."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from results import ROOT

# Most tests wait for processes and timers, not for a processor.
SLOTS_PER_CORE = 3
# A test with a cluster of six unoptimised servers needs about this much.
MEMORY_PER_SLOT = 512 << 20
# More clusters only wait for the syncs of one disk.
SLOTS_MAX = 24
CONTROL_GROUP = Path("/sys/fs/cgroup")

# Programs that only some tests need, and these tests.
DISK_TOOLS = {"mkfs.ext4": "tests on ext4", "mkfs.xfs": "tests on XFS", "mkfs.btrfs": "tests on btrfs"}
TOOLS = {
    "systemd-analyze": "the check of the units for systemd",
    "promtool": "the checks of the rules for Prometheus",
    "prometheus-alertmanager": "tests with Alertmanager",
}


def cores() -> int:
    """Counts the limit of a container, too."""
    count = len(os.sched_getaffinity(0))
    quota = numbers_in(CONTROL_GROUP / "cpu.max")
    return min(count, max(quota[0] // quota[1], 1)) if len(quota) == 2 else count


def available_memory() -> int:
    found = re.search(r"MemAvailable: +(\d+) kB", Path("/proc/meminfo").read_text())
    of_machine = [int(found[1]) << 10] if found else []
    return min([*of_machine, *numbers_in(CONTROL_GROUP / "memory.max")], default=sys.maxsize)


def numbers_in(file: Path) -> list[int]:
    return [int(word) for word in file.read_text().split() if word.isdigit()] if file.exists() else []


def slots(core_count: int, memory_bytes: int) -> int:
    return max(min(SLOTS_PER_CORE * core_count, memory_bytes // MEMORY_PER_SLOT, SLOTS_MAX), 1)


def setup(*call: str) -> None:
    """Calls a function of scripts/setup. If it can't install something, tests skip that."""
    subprocess.run(["bash", "-c", '. scripts/setup; "$@"', "setup", *call], cwd=ROOT)


def works(*command: str) -> bool:
    return bool(shutil.which(command[0])) and not subprocess.run(command, capture_output=True).returncode


def has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def kafka_python() -> str | None:
    """Installs the Kafka clients for Python if necessary, and returns their interpreter."""
    where = [str(ROOT / "scripts/kafka-clients"), "--where", "python"]
    return subprocess.run(where, stdout=subprocess.PIPE, text=True).stdout.strip() or None


def has_new_python() -> bool:
    return sys.version_info >= (3, 11)


def foreseen_skips() -> list[str]:
    """The tests that this machine can't run, each with the reason."""
    skips = []
    tools = TOOLS
    if works("unshare", "--mount", "true"):
        tools = DISK_TOOLS | TOOLS
    else:
        why = "this user may not mount" if os.geteuid() else "this container may not mount"
        skips.append(f"tests on real disks, in namespaces, and the production steps: {why}")
    skips += [f"{tests}: {tool} is missing" for tool, tests in tools.items() if not shutil.which(tool)]
    if not has_ipv6():
        skips.append("tests with IPv6: the loopback interface has none")
    if not has_new_python():
        skips.append(
            "Kafka clients, the production steps and the check of the mutants: they need Python 3.11"
        )
    elif not kafka_python():
        skips.append("Kafka clients: their Python packages can't be installed; is python3-venv there?")
    return skips
