"""Answers in a form that two servers can share, and the file that records them."""

import json
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .wire import Fields, offsets_in

# The value of each field, by probe and version of the request.
Answers = dict[tuple[str, int], dict[str, str]]

# Texts for people, and facts of one installation.
NOT_COMPARED = {
    "error_message",
    "error_string",
    "batch_index_error_message",
    "host",
    "port",
    "rack",
    "client_host",
}
# Values that each server chooses. Only their presence is compared.
CHOSEN = {
    *(
        "cluster_id",
        "controller_id",
        "node_id",
        "broker_id",
        "leader_id",
        "leader_epoch",
        "committed_leader_epoch",
    ),
    *("topic_id", "producer_id", "member_id", "leader", "transaction_start_time_ms"),
}
# Lists of nodes. Only their lengths are compared.
NODES = {"replica_nodes", "isr_nodes"}


def flatten(value: Any, path: str = "") -> Iterator[tuple[str, str]]:  # noqa: ANN401
    """Yields the path and the value of each field. A list has a field `#` with its length."""
    name = path.rpartition(".")[2]
    if name in NOT_COMPARED:
        return
    if name in CHOSEN:
        yield path, "none" if value in (None, "", -1) else "some"
    elif name in NODES:
        yield f"{path}.#", str(len(value))
    elif name == "records":
        yield path, json.dumps(offsets_in(value))
    elif isinstance(value, dict):
        # Some clients take an empty message for an error.
        if value.get("error_code") == 0 and "error_message" in value:
            yield f"{path}.message".lstrip("."), "null" if value["error_message"] is None else "text"
        for key, inner in value.items():
            yield from flatten(inner, f"{path}.{key}".lstrip("."))
    elif isinstance(value, list) and value and isinstance(value[0], dict):
        yield f"{path}.#", str(len(value))
        for index, inner in enumerate(value):
            yield from flatten(inner, f"{path}.{index}")
    elif isinstance(value, list | set):
        yield f"{path}.#", str(len(value))
        if value:
            yield path, json.dumps(sorted(value))
    else:
        yield path, json.dumps(value.hex() if isinstance(value, bytes) else value)


def comparable(fields: Fields) -> dict[str, str]:
    return dict(flatten(fields))


def ranges(versions: list[int]) -> str:
    """Writes [1, 2, 3, 7] as "1-3,7"."""
    firsts = [version for version in versions if version - 1 not in versions]
    lasts = [version for version in versions if version + 1 not in versions]
    return ",".join(f"{a}-{b}" if a < b else str(a) for a, b in zip(firsts, lasts, strict=True))


def versions_in(text: str) -> Iterator[int]:
    for part in text.split(","):
        first, _, last = part.partition("-")
        yield from range(int(first), int(last or first) + 1)


def write(path: Path, head: str, answers: Answers) -> None:
    """Writes the name of each probe, and below it a line "VERSIONS FIELD VALUE" for each value."""
    probes: dict[str, dict[tuple[str, str], list[int]]] = defaultdict(lambda: defaultdict(list))
    for (probe, version), fields in answers.items():
        for field in fields.items():
            probes[probe][field].append(version)
    lines = [f"# {head}"]
    for probe, values in probes.items():
        lines.append(probe)
        lines += [
            f"  {ranges(sorted(versions))} {name} {value}" for (name, value), versions in values.items()
        ]
    path.write_text("\n".join(lines) + "\n")


def read(path: Path) -> Answers:
    answers: Answers = defaultdict(dict)
    probe = ""
    for line in path.read_text().splitlines()[1:]:
        if not line.startswith(" "):
            probe = line
            continue
        versions, name, value = line.split(maxsplit=2)
        for version in versions_in(versions):
            answers[probe, version][name] = value
    return dict(answers)
