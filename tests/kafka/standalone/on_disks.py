"""Default settings on the disks that people have."""

import contextlib
import json
import os
import re
import subprocess
from pathlib import Path

from large_disks import large_disk
from testbed import disks

from .laptop import Laptop, Server, skip, until, write_with_kafka

SHORT = "room is short"


def mounted(laptop: Laptop, disk: contextlib.AbstractContextManager[Path]) -> Path:
    del laptop.environment["PLIMSOLL_BYTE_LIMIT"]
    try:
        return laptop.ends.enter_context(disk)
    except disks.MountError as why:
        skip(laptop, str(why))


def fill_until_refused(laptop: Laptop, disk: Path, server: Server) -> None:
    def is_full() -> bool:
        return laptop.type("cluster ready", server, code=None).returncode == 20

    until("the disk is full", lambda: disks.fill_and_ask(disk, is_full))


def a_few_gib_on_a_large_disk_are_enough(laptop: Laptop) -> None:
    disk = mounted(laptop, large_disk(laptop.home / "disk", 400))
    disks.fill(disk, leave_bytes=3 << 30)
    server = laptop.serve(disk / "data")
    assert 2 << 30 < server.at["room_bytes"] < 3 << 30, server.at
    laptop.type("topic create mails --on-pressure trim", server)
    laptop.type("produce mails", server, "a mail\n" * 1000)
    write_with_kafka(server.at["kafka"], "mails", b"a mail")
    volume = json.loads(laptop.type("disk -o json", server).stdout)["volumes"][0]
    assert (volume["level"], volume["capacity_bytes"] > 390 << 30) == ("normal", True), volume
    assert laptop.type("health", server).stdout.startswith("OK")
    assert laptop.type("consume mails --until-end", server).stdout.count("a mail") == 1001
    assert not server.logged("WARN")

    # The last room belongs to other programs.
    laptop.type("topic create logs", server)
    laptop.type("produce logs", server, ("x" * 100_000 + "\n") * 100)
    disks.fill(disk, leave_bytes=400 << 20)
    until("the warning", lambda: server.logged(SHORT))
    laptop.type("produce mails --on-full fail", server, "one more\n", code=20)
    [warning] = server.logged(SHORT)
    assert re.search(r"\dMiB of [\d.]+GiB are free.* refused; delete other files.*disk plan", warning), (
        warning
    )
    until("the next heartbeat", lambda: "DISK_FULL" in laptop.type("health", server, code=None).stdout)
    plan = laptop.type("disk plan", server).stdout
    assert "Other programs' files" in plan and "plimsoll topic" not in plan, plan


def health_names_the_file_that_grew_and_its_advice_ends_the_refusal(laptop: Laptop) -> None:
    disk = mounted(laptop, disks.small_disk(laptop.home / "disk", 256))
    server = laptop.serve(disk / "data", "--create-topic", "idle")
    # The topic is larger than the junk will be, and leaves the disk above its marks.
    laptop.type("produce idle", server, ("x" * 100_000 + "\n") * 1250)

    def health() -> str:
        return laptop.type("health", server, code=None).stdout

    def rate() -> object:
        return json.loads(laptop.type("disk -o json", server).stdout)["topics"][0]["fill_bytes_per_s"]

    before = rate()
    until("the node has looked again", lambda: rate() != before)
    fill_until_refused(laptop, disk, server)
    until("the cause", lambda: "have grown by" in health() and len(health().splitlines()) == 3)
    effect, cause, way_out = health().splitlines()
    assert effect.startswith("CRITICAL  The disk of node 1 is full. Producers of idle are refused"), effect
    assert "Other programs' files" in cause and "idle" not in cause + way_out, cause
    search = subprocess.run(["sh", "-c", way_out.partition(": ")[2]], capture_output=True, text=True)
    assert search.stdout.endswith(f"\t{disk}\n"), search
    [junk] = (path for path in disk.iterdir() if path.is_file() and path.stat().st_size > 1 << 20)
    missing_mib = float(way_out.removeprefix("  Free ").partition("MiB")[0])
    os.truncate(junk, junk.stat().st_size - int(missing_mib * (1 << 20)) - 4096)
    laptop.type("produce idle", server, "again\n")


def each_change_of_the_plan_is_accepted_on_a_full_disk(laptop: Laptop) -> None:
    disk = mounted(laptop, disks.small_disk(laptop.home / "disk", 128))
    server = laptop.serve(disk / "data", "--create-topic", "logs")
    laptop.type("produce logs", server, ("x" * 100_000 + "\n") * 560)
    fill_until_refused(laptop, disk, server)
    until(
        "also for the controller",
        lambda: "CONTROLLER_DISK" in laptop.type("health -o wide", server, code=None).stdout,
    )
    refused = laptop.type("produce logs --on-full fail", server, "a\nb\n", code=20).stderr
    assert refused.count("DISK_FULL") == 1 and "plimsoll disk" in refused, refused

    changes = re.findall(
        r"^  plimsoll (topic alter .*)", laptop.type("disk plan", server).stdout, re.MULTILINE
    )
    assert len(changes) == 3 and "--compression" in changes[-1], changes
    for change in changes:
        laptop.type(change, server)
    until("there is room", lambda: laptop.type("cluster ready", server, code=None).returncode == 0)
    write_with_kafka(server.at["kafka"], "logs", b"again")


def a_start_on_a_full_disk_warns_and_creates_its_topics_later(laptop: Laptop) -> None:
    disk = mounted(laptop, disks.small_disk(laptop.home / "disk", 128))
    disks.fill(disk, leave_bytes=10 << 20)
    refused = laptop.type(f"standalone --free-ports --data-dir {disk}/data", code=1).stderr
    assert "only 10MiB are free; make room" in refused and not any((disk / "data/controller").iterdir()), (
        refused
    )
    disks.give_back(disk)

    first = laptop.serve(disk / "data", "--create-topic", "old")
    write_with_kafka(first.at["kafka"], "old", b"kept")
    first.stop()
    disks.fill(disk)
    server = laptop.serve(disk / "data", "--create-topic", "old,new:2")
    assert server.at["room_bytes"] == 0
    until("the warning of the topic", lambda: server.logged("can't create topic new yet"))
    assert len(server.logged(SHORT)) == 1, server.log.read_text()
    assert laptop.type("consume old --until-end", server).stdout == "kept\n"
    disks.give_back(disk)
    until("the topic", lambda: laptop.partitions(server) == {"old": 1, "new": 2})


CASES = [
    a_few_gib_on_a_large_disk_are_enough,
    health_names_the_file_that_grew_and_its_advice_ends_the_refusal,
    each_change_of_the_plan_is_accepted_on_a_full_disk,
    a_start_on_a_full_disk_warns_and_creates_its_topics_later,
]
