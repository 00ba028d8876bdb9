"""Measures each feature through each interface, beside Apache Kafka. `scripts/bench` starts it."""

import argparse
import resource
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from .rows import ON_REQUEST, ROWS, Row
from .table import KAFKA, OTHER, Plan, Table


def matches(row: Row, choices: Sequence[str]) -> bool:
    return any(set(choice.split("/")) <= set(row.name.split("/")) for choice in choices)


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/bench", description=__doc__)
    parser.add_argument("binary", type=Path, help="the program plimsoll")
    parser.add_argument("builds", type=Path, help="folder for the client and for Apache Kafka")
    parser.add_argument("choices", nargs="*", metavar="ROWS", help="words of the names of rows, joined by /")
    parser.add_argument("--skip", action="append", default=[], metavar="ROWS")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--warm", type=float, default=1)
    rival = parser.add_mutually_exclusive_group()
    rival.add_argument("--against", type=Path)
    rival.add_argument("--alone", action="store_true")
    rival.add_argument("--smoke", action="store_true")
    given = parser.parse_intermixed_args()
    known = (*ROWS, *ON_REQUEST)
    for choice in (*given.choices, *given.skip):
        if not any(matches(row, [choice]) for row in known):
            parser.error(f"no row has the words {choice}; --list shows all rows")
    if given.rounds < 1 or not 0 <= given.warm <= 100:
        parser.error("--rounds must be at least 1, and --warm from 0 to 100")
    if given.against and not (given.against.is_absolute() and given.against.is_file()):
        parser.error("--against needs the absolute path of a program")
    chosen = [row for row in known if matches(row, given.choices)] if given.choices else ROWS
    rows = [row for row in chosen if not matches(row, given.skip)]
    if given.list:
        print("\n".join(row.name for row in rows))
        return 0

    # A server with 10,000 partitions needs more open files than the usual soft limit.
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    # The servers must end with this program.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    title = None if given.alone or given.smoke else OTHER if given.against else KAFKA
    table = Table(
        rows, Plan(given.binary, given.builds, given.rounds, title, given.against, given.warm, given.smoke)
    )
    try:
        table.run()
    except KeyboardInterrupt:
        return 130
    finally:
        print(table.markdown())
    return int(table.has_failed())


sys.exit(main())
