"""Runs commands side by side, each in a process of its own."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from results import ROOT, Counts, count_one

# A job that takes longer hangs.
LIMIT_S = 240
# Time for a job to remove its mounts and servers after SIGTERM.
CLEAN_UP_S = 10
LOOK_AGAIN_S = 0.005
PROGRESS_EVERY_S = 30.0
FAILURE_LINES = 60
BEGAN = time.monotonic()


def say(text: str) -> None:
    print(f"test: {text} ({time.monotonic() - BEGAN:.0f} s)", flush=True)


@dataclass(frozen=True)
class Job:
    name: str
    command: Sequence[str | Path]
    count: Callable[[int, str], Counts] = count_one
    folder: Path = ROOT
    environment: Mapping[str, str] = field(default_factory=dict)
    # Its share of the machine. A job that wants more slots than there are runs alone.
    slots: int = 1
    limit_s: float = LIMIT_S


@dataclass(frozen=True)
class Finished:
    job: Job
    counts: Counts
    output: str
    took_s: float


class Running:
    """The process of a job. It writes into a file, so that its children can't keep a pipe open."""

    def __init__(self, job: Job, log: Path) -> None:
        self.job = job
        self._log = log
        self._began = time.monotonic()
        with log.open("wb") as output:
            self._process = subprocess.Popen(
                job.command,
                cwd=job.folder,
                env={**os.environ, **job.environment},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def finished(self) -> Finished | None:
        """Stops a job that is beyond its limit. Only the log of a failure stays."""
        took_s = time.monotonic() - self._began
        hangs = self._process.poll() is None
        if hangs and took_s <= self.job.limit_s:
            return None
        self.stop()
        output = self._log.read_text(errors="replace")
        if hangs:
            output += f"\nstopped after {self.job.limit_s:.0f} s"
        counts = self.job.count(self._process.returncode or int(hangs), output)
        if counts.failed:
            lines = "\n    ".join(output.splitlines()[-FAILURE_LINES:])
            say(f"FAILED: {self.job.name}\n    {lines}\n    the whole output is in {self._log}")
        else:
            self._log.unlink()
        return Finished(self.job, counts, output, took_s)

    def stop(self) -> None:
        for ending in (signal.SIGTERM, signal.SIGKILL):
            if self._process.poll() is None:
                os.killpg(self._process.pid, ending)
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(CLEAN_UP_S)


def run_jobs(jobs: Sequence[Job], slots: int, logs: Path) -> list[Finished]:
    """Starts the jobs in their order, each as soon as enough slots are free."""
    waiting = list(reversed(jobs))
    running: list[Running] = []
    results: list[Finished] = []
    told_at = time.monotonic()
    try:
        while waiting or running:
            used = sum(process.job.slots for process in running)
            if waiting and (not running or used + waiting[-1].slots <= slots):
                job = waiting.pop()
                name = re.sub(r"\W+", "-", job.name)[-200:]
                running.append(Running(job, logs / f"{name}.log"))
                continue
            time.sleep(LOOK_AGAIN_S)
            for process in list(running):
                if result := process.finished():
                    running.remove(process)
                    results.append(result)
            if running and time.monotonic() >= told_at + PROGRESS_EVERY_S:
                told_at = time.monotonic()
                failed = sum(result.counts.failed > 0 for result in results)
                say(
                    f"{len(results)} of {len(jobs)} jobs done, {failed} failed; oldest: {running[0].job.name}"
                )
    finally:
        for process in running:
            process.stop()
    return results


def run_visibly(job: Job) -> Finished:
    """Runs a long job alone and without a limit, and shows its output as it comes."""
    began = time.monotonic()
    lines = []
    with subprocess.Popen(
        job.command,
        cwd=job.folder,
        env={**os.environ, **job.environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
    ) as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            lines.append(line)
    output = "".join(lines)
    counts = job.count(process.returncode, output)
    if counts.failed:
        say(f"FAILED: {job.name}")
    return Finished(job, counts, output, time.monotonic() - began)


def total(results: Sequence[Finished]) -> Counts:
    return sum((result.counts for result in results), Counts())
