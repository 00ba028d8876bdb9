"""Tries the web console in a real browser against real processes. `scripts/test --full console` runs it."""

import argparse
import contextlib
import importlib
import shutil
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import page_cases  # noqa: F401
from cases import CASES, LONG_CASES
from rig import Rig
from testbed.disks import MountError


def run(case: Callable[[Rig], None], binary: Path, shots: Path | None) -> str:
    folder, began = Path(tempfile.mkdtemp(prefix="plimsoll-console-")), time.monotonic()
    try:
        with contextlib.ExitStack() as ends:
            rig = Rig(binary, folder, shots, ends)
            case(rig)
            complaints = rig.browser.complaints()
            assert not complaints, complaints
        print(f"ok {case.__name__} ({time.monotonic() - began:.0f} s)")
        result = "passed"
    except MountError as why:
        print(f"SKIPPED console-{case.__name__}: {why}")
        result = "skipped"
    except Exception:
        print(f"FAILED {case.__name__}; logs in {folder}\n{traceback.format_exc()}")
        return "failed"
    shutil.rmtree(folder, ignore_errors=True)
    return result


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument(
        "cases", nargs="*", help="parts of the names of cases; default: all but the long ones"
    )
    parser.add_argument("--shots", type=Path, help="folder for screenshots")
    args = parser.parse_args()
    # Each of these modules adds its cases to the list.
    for file in sorted(Path(__file__).parent.glob("*_cases.py")):
        importlib.import_module(file.stem)
    named = [case for case in (*CASES, *LONG_CASES) if any(part in case.__name__ for part in args.cases)]
    chosen = named if args.cases else CASES
    results = [run(case, args.binary.resolve(), args.shots) for case in chosen]
    print("CONSOLE", *(f"{result}={results.count(result)}" for result in ("passed", "failed", "skipped")))
    return int("failed" in results or not results)


if __name__ == "__main__":
    sys.exit(main())
