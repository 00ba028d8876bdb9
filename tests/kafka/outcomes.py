"""Runs cases, and prints a line for each."""

import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import TypeVar

from client import Missing, Unsupported

T = TypeVar("T")


def run_each(
    name: str,
    cases: Sequence[Callable[[T], None]],
    given: Callable[[str], AbstractContextManager[T]],
    only: Sequence[str],
    at_once: int = 1,
) -> Counter[str]:
    """`given` gets the name of a case, and prepares its argument."""

    def run(case: Callable[[T], None]) -> str:
        began, outcome, why = time.monotonic(), "passed", ""
        try:
            with given(case.__name__) as argument:
                case(argument)
        except Unsupported as reason:
            outcome, why = "skipped", str(reason)
        except Missing:
            raise
        except Exception:
            outcome, why = "failed", traceback.format_exc()
        line = f"{outcome:8}{time.monotonic() - began:6.1f} s  {name} {case.__name__}  {why}"
        print(line.rstrip() + "\n", end="", flush=True)
        return outcome

    with ThreadPoolExecutor(at_once) as pool:
        return Counter(pool.map(run, [case for case in cases if not only or case.__name__ in only]))
