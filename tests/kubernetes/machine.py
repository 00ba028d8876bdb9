"""Commands and waits."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

Json = dict[str, Any]
T = TypeVar("T")

REPOSITORY = Path(__file__).resolve().parents[2]
# Longest wait for anything, on a machine that is busy.
PATIENCE_S = 240


def attempt(*command: str | Path, given: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=given, capture_output=True, text=True, timeout=2 * PATIENCE_S)


def run(*command: str | Path, given: str = "") -> str:
    """Returns the output of a command that must succeed."""
    ended = attempt(*command, given=given)
    assert ended.returncode == 0, f"{command} ended with {ended.returncode}: {ended.stdout}{ended.stderr}"
    return ended.stdout


def wait_for(what: str, found: Callable[[], T | None], limit_s: float = PATIENCE_S) -> T:
    """Returns the first result that is true."""
    until = time.monotonic() + limit_s
    while not (result := found()):
        assert time.monotonic() < until, f"waited {limit_s} s until {what}"
        time.sleep(0.3)
    return result
