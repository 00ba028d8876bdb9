"""Runs the cases. scripts/kubernetes starts this in new namespaces for the network, mounts and processes.

run.py BINARY FOLDER [GROUP or CASE...]
"""

import os
import sys
import time
import traceback
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

import image
import life
import parts
import secured
from machine import T
from network import Network
from release import World

Cases = dict[str, Callable[[], None]]


def _named(function: Callable[..., None]) -> str:
    return function.__name__.replace("_", "-")


def _on(subject: Callable[[], T], case: Callable[[T], None]) -> None:
    case(subject())


def main(binary: str, folder: str, *wanted: str) -> int:
    # Other processes than this script's must never see its mounts and routes.
    assert os.getpid() == 1, "start this with scripts/kubernetes"
    world = World(Path(binary), Path(folder), Network(Path(folder)))
    cluster, podman = cache(lambda: life.Life(world)), cache(lambda: image.Podman(world))
    groups: dict[str, Cases] = {
        "parts": {"wrong-values": partial(parts.wrong_values_are_refused, world)}
        | {part: partial(parts.check, world, part) for part in parts.PARTS},
        "image": {_named(case): partial(_on, podman, case) for case in image.CASES},
        "secured": {"logins": partial(secured.clients_log_in_inside_and_outside, world)},
        "life": {_named(case): partial(_on, cluster, case) for case in life.CASES},
    }
    known = [name for group, cases in groups.items() for name in (group, *cases)]
    if unknown := set(wanted) - set(known):
        print(f"kubernetes: unknown: {' '.join(unknown)}; there are: {' '.join(known)}", file=sys.stderr)
        return 2
    passed = failed = 0
    for group, cases in groups.items():
        for name, case in cases.items():
            if wanted and not {group, name} & set(wanted):
                continue
            began = time.monotonic()
            try:
                case()
            except Exception:
                failed += 1
                print(f"FAIL {group} {name}\n{traceback.format_exc()[-4000:]}", flush=True)
                # The later cases would find a broken cluster.
                if group == "life":
                    break
            else:
                passed += 1
                print(f"ok   {group} {name} ({time.monotonic() - began:.0f} s)", flush=True)
    print(f"KUBERNETES passed={passed} failed={failed}", flush=True)
    return int(failed > 0)


if __name__ == "__main__":
    # The kernel ends all other processes of the namespace.
    os._exit(main(*sys.argv[1:]))
