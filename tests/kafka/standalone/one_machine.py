"""The settings and commands of docs/start/one-machine.md, and the recipes for a bundled Kafka."""

import contextlib
import json
import re
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial, update_wrapper
from pathlib import Path

from builds import run
from large_disks import large_disk
from outcomes import run_each
from testbed import disks

from . import bundled
from .laptop import ROOT, Laptop, until, write_with_kafka
from .on_disks import mounted

ONE_MACHINE = "one-machine"
# Exact versions, which docs/start/bundled-kafka.md names.
SENTRY_PACKAGES = ["sentry-arroyo==2.48.0", "sentry-kafka-schemas==3.0.2", "confluent-kafka==2.16.2"]


def examples(heading: str, language: str) -> list[str]:
    section = (ROOT / "docs/start/one-machine.md").read_text().split(f"## {heading}\n")[1].split("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


def the_limits_leave_room_for_a_database(laptop: Laptop) -> None:
    disk = mounted(laptop, large_disk(laptop.home / "disk", 400))
    [settings] = examples("Leave space for a database", "toml")
    (laptop.home / "limits.toml").write_text(settings)
    server = laptop.serve(disk / "data", "--config", "limits.toml")
    assert 17 << 30 < server.at["room_bytes"] <= 18 << 30, server.at
    write_with_kafka(server.at["kafka"], "events", b"first")
    assert bundled.settings_of(server, "events")[0]["retention.ms"] == str(24 * 3_600_000)
    assert bundled.on_pressure(laptop, server, "events") == ("trim", 0)

    disks.fill(disk, leave_bytes=(2 << 30) + (100 << 20))
    write_with_kafka(server.at["kafka"], "events", b"still")
    disks.fill(disk, leave_bytes=(2 << 30) - (100 << 20))
    until("the refusal", lambda: laptop.type("cluster ready", server, code=None).returncode == 20)
    laptop.type("produce events --on-full fail", server, "refused\n", code=20)
    disks.give_back(disk)
    write_with_kafka(server.at["kafka"], "events", b"again")


def a_back_up_of_a_running_server_outlives_its_disk(laptop: Laptop) -> None:
    heading = "Back up while it runs"
    [settings] = examples(heading, "toml")
    turn_on, recover = (line.removeprefix("plimsoll ") for line in examples(heading, "sh"))
    store = laptop.home / "backup"
    store.mkdir()
    file = laptop.home / "backup.toml"
    file.write_text(settings.replace("/mnt/backup", str(store)))
    server = laptop.serve("data", "--config", file.name, "--create-topic", "events")
    laptop.type("produce events", server, "a\nb\n")
    assert laptop.type("consume events --group g --from earliest --until-end", server).stdout == "a\nb\n"
    laptop.type("produce events", server, "c\n")
    written_ms = time.time() * 1000
    laptop.type(turn_on.replace("5min", "10s"), server)

    def has_back_up() -> bool:
        state = json.loads(laptop.type("cluster object-store -o json", server).stdout)
        return bool(state["backup_complete_ms"] > written_ms)

    until("the back-up", has_back_up)
    server.process.kill()
    server.process.wait()
    shutil.rmtree(laptop.home / "data")

    file.write_text(file.read_text() + "await_recovery = true\n")
    server = laptop.serve("data", "--config", file.name)
    laptop.type(recover, server)
    assert laptop.type("consume events --from earliest --until-end", server).stdout == "a\nb\nc\n"
    assert laptop.type("consume events --group g --until-end", server).stdout == "c\n"


def sentry_python(builds: Path) -> Path:
    folder = builds.absolute() / "-".join(SENTRY_PACKAGES).replace("==", "-")
    python = folder / "bin/python"
    if not (folder / "ready").exists():
        folder.mkdir(parents=True, exist_ok=True)
        run([sys.executable, "-m", "venv", "."], folder, "a Python for Sentry's packages")
        run([str(python), "-m", "pip", "install", "--quiet", *SENTRY_PACKAGES], folder, "Sentry's packages")
        (folder / "ready").touch()
    return python


def run_one_machine(binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    @contextlib.contextmanager
    def laptop(case: str) -> Iterator[Laptop]:
        with contextlib.ExitStack() as ends:
            yield Laptop(binary.resolve(), folder / case, ends)

    python = sentry_python(builds)
    cases: list[Callable[[Laptop], None]] = [
        the_limits_leave_room_for_a_database,
        a_back_up_of_a_running_server_outlives_its_disk,
        bundled.mimir_and_tempo_get_their_topics_and_their_largest_batches,
        *(update_wrapper(partial(case, python=python), case) for case in bundled.SENTRY_CASES),
    ]
    return run_each(ONE_MACHINE, cases, laptop, only)
