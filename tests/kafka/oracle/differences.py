"""Compares two sets of answers, and keeps the list of differences and its page true."""

import tomllib
from collections import defaultdict
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from .answers import Answers, ranges

LIST = Path(__file__).with_name("differences.toml")
PAGE = Path(__file__).parents[3] / "docs/reference/kafka.md"
BEGIN, END = "<!-- differences -->\n", "<!-- end of differences -->"
ABSENT = "-"


@dataclass(frozen=True)
class Difference:
    probe: str
    field: str
    kafka: str
    plimsoll: str

    def __str__(self) -> str:
        return f"{self.probe} | {self.field} | {self.kafka} / {self.plimsoll}"


@dataclass(frozen=True)
class Listed:
    """A known difference. `shown_by` has patterns for lines "PROBE | FIELD | KAFKA / PLIMSOLL"."""

    text: str
    shown_by: list[str]


def listed() -> list[Listed]:
    entries = tomllib.loads(LIST.read_text())["difference"]
    return [Listed(entry["text"].strip(), entry.get("shown_by", [])) for entry in entries]


def compare(kafka: Answers, plimsoll: Answers) -> dict[Difference, list[int]]:
    """Returns each difference with the versions that have it."""
    found = defaultdict(list)
    for probe, version in sorted(kafka.keys() | plimsoll.keys()):
        theirs, ours = kafka.get((probe, version), {}), plimsoll.get((probe, version), {})
        for field in theirs | ours:
            values = theirs.get(field, ABSENT), ours.get(field, ABSENT)
            # Only an answer without an error has this field, and the codes are compared anyway.
            if values[0] != values[1] and not (field.split(".")[-1] == "message" and ABSENT in values):
                found[Difference(probe, field, *values)].append(version)
    return found


def complaints(found: dict[Difference, list[int]], known: list[Listed]) -> list[str]:
    """Names each difference that is not listed, and each pattern that no longer shows a difference."""
    patterns = [pattern for entry in known for pattern in entry.shown_by]
    lines = [
        f"not listed: {difference} (versions {ranges(versions)})"
        for difference, versions in found.items()
        if not any(fnmatchcase(str(difference), pattern) for pattern in patterns)
    ]
    gone = [pattern for pattern in patterns if not any(fnmatchcase(str(one), pattern) for one in found)]
    return lines + [f"listed, but not found: {pattern}" for pattern in gone]


def page_with(known: list[Listed]) -> str:
    """Returns the page with these differences."""
    before, _, rest = PAGE.read_text().partition(BEGIN)
    items = "".join("- " + entry.text.replace("\n", "\n  ") + "\n" for entry in known)
    return before + BEGIN + items + rest[rest.index(END) :]
