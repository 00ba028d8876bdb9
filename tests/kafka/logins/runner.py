"""Runs the cases of this folder."""

import contextlib
import time
import traceback
from collections import Counter
from pathlib import Path

from client import Missing, Unsupported

from . import own_tokens, with_java
from .company import Company

LOGINS = {"logins": own_tokens.CASES, "keycloak": with_java.CASES}


def run_logins(name: str, binary: Path, builds: Path, folder: Path, only: list[str]) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    with contextlib.ExitStack() as ends:
        company = Company(binary.resolve(), builds, folder, ends)
        for case in (case for case in LOGINS[name] if not only or case.__name__ in only):
            began, outcome, why = time.monotonic(), "passed", ""
            try:
                case(company)
            except Unsupported as reason:
                outcome, why = "skipped", str(reason)
            except Missing:
                raise
            except Exception:
                outcome, why = "failed", traceback.format_exc()
            outcomes[outcome] += 1
            print(
                f"{outcome:8}{time.monotonic() - began:6.1f} s  {name} {case.__name__}  {why}".rstrip(),
                flush=True,
            )
    return outcomes
