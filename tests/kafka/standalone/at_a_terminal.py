"""The words that a new user reads and types."""

import json
import os
import pty
import select
import subprocess

from .laptop import PATIENCE_S, Laptop, skip


def a_terminal_gets_the_greeting_and_no_log(laptop: Laptop) -> None:
    screen, line = pty.openpty()
    laptop.ends.callback(os.close, screen)
    command = [str(laptop.binary), "standalone", "--free-ports"]
    server = subprocess.Popen(command, env=laptop.environment, stdin=line, stdout=line, stderr=line)
    laptop.ends.enter_context(server)
    laptop.ends.callback(server.kill)
    os.close(line)
    shown = ""
    while not ("try: " in shown and shown.endswith("\n")):
        assert select.select([screen], [], [], PATIENCE_S)[0], shown
        shown += os.read(screen, 4096).decode()
    lines = shown.splitlines()
    assert [line.split()[0] for line in lines] == ["Plimsoll", "Kafka", "console", "data", "room", "In"], (
        shown
    )
    assert lines[3].endswith(f"{laptop.home}/.plimsoll/standalone"), shown
    tried = laptop.type(lines[5].split("try: plimsoll ")[1])
    assert tried.stdout.startswith("created topic hello") and not tried.stderr, tried


def the_default_ports_need_no_flag(laptop: Laptop) -> None:
    # A network of its own has these ports free, and no server of the person who runs the tests.
    alone = ["unshare", "--net", "sh", "-ec"]
    if subprocess.run([*alone, "ip link set lo up"], capture_output=True).returncode:
        skip(laptop, "a network of its own needs root and the program ip")
    script = """
        ip link set lo up
        plimsoll health 2>&1 || true
        plimsoll standalone &
        trap 'kill $!' EXIT
        plimsoll cluster wait --for 60s
        plimsoll doctor || true
    """
    environment = laptop.environment | {"PATH": f"{laptop.binary.parent}:{os.environ['PATH']}"}
    done = subprocess.run(
        [*alone, script], env=environment, capture_output=True, text=True, timeout=2 * PATIENCE_S
    )
    for words in (
        "start one with `plimsoll standalone`",
        "127.0.0.1:9092",
        "PASS  controller 127.0.0.1:7001",
    ):
        assert words in done.stdout, done
    assert "FAIL  controller" not in done.stdout, done.stdout


def the_short_help_fits_one_screen(laptop: Laptop) -> None:
    lines = laptop.type("standalone -h").stdout.splitlines()
    assert len(lines) <= 23 and max(map(len, lines)) <= 80, "\n".join(lines)
    whole = laptop.type("standalone --help").stdout
    assert "--reclaim-percent" in whole and "PLIMSOLL_DATA_DIR" in whole, whole
    assert "Start here:" in laptop.type("--help").stdout


def commands_can_be_repeated_and_say_no_more_than_is_new(laptop: Laptop) -> None:
    server = laptop.serve("data", "--create-topic", "old")
    assert laptop.type("health", server).stdout.startswith("OK")
    assert "online" in laptop.type("node list", server).stdout
    assert "online" in laptop.type("broker list", server).stdout

    create = "topic create old new --if-not-exists --partitions 2 --retention 1d"
    assert laptop.type(f"{create} --dry-run", server).stdout.startswith("would create topic new with")
    first = laptop.type(create, server)
    assert first.stdout.endswith("undo: plimsoll topic delete new\n") and not first.stderr, first
    assert laptop.type(create, server).stdout == "created nothing: topics old new exist\n"
    assert json.loads(laptop.type(f"{create} -o json", server).stdout)["undo"] is None
    assert laptop.partitions(server) == {"old": 1, "new": 2}
    laptop.type("topic create old", server, code=1)

    [summary] = laptop.type("produce new", server, "one\n").stderr.splitlines()
    assert summary.startswith("1 record acknowledged"), summary

    laptop.type("topic delete new never", server, code=4)
    delete = "topic delete new never --if-exists"
    first = laptop.type(delete, server)
    [said] = (first.stdout + first.stderr).splitlines()
    assert said.startswith("deleted topic new with 1 record"), said
    assert json.loads(laptop.type(f"{delete} -o json", server).stdout)["deleted"] == []
    assert laptop.partitions(server) == {"old": 1}


CASES = [
    a_terminal_gets_the_greeting_and_no_log,
    the_default_ports_need_no_flag,
    the_short_help_fits_one_screen,
    commands_can_be_repeated_and_say_no_more_than_is_new,
]
