"""Small real filesystems, and another program's file that fills them."""

import contextlib
import errno
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

FILLER = "filler"
BLOCK_BYTES = 4096


class MountError(RuntimeError):
    """This process can't mount a filesystem."""


@contextlib.contextmanager
def small_disk(folder: Path, mib: int) -> Iterator[Path]:
    """Mounts a tmpfs at this folder."""
    folder.mkdir(parents=True, exist_ok=True)
    mount = ["mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", str(folder)]
    if subprocess.run(mount, capture_output=True).returncode:
        raise MountError("a real disk needs the right to mount a tmpfs")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def fill(disk: Path, leave_bytes: int = 0) -> None:
    """Takes the free blocks of a test's own filesystem. A later call takes what became free since."""
    if not disk.is_mount():
        raise ValueError(f"{disk} is no filesystem of its own")
    with (disk / FILLER).open("ab") as file:
        step = shutil.disk_usage(disk).free
        while (step := min(step, shutil.disk_usage(disk).free - leave_bytes)) >= BLOCK_BYTES:
            try:
                os.posix_fallocate(file.fileno(), file.seek(0, os.SEEK_END), step)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                # A server allocates at the same time, or the filesystem needs blocks for itself.
                step = step // (2 * BLOCK_BYTES) * BLOCK_BYTES


def fill_and_ask(disk: Path, is_full: Callable[[], bool]) -> bool:
    """One step of a wait for a full disk.

    One fill may not be enough. The node then gives its unused preallocation back, and after quick writes
    that is more than the read-only mark of a small disk.
    """
    fill(disk)
    return is_full()


def is_filled(disk: Path) -> bool:
    return (disk / FILLER).exists()


def give_back(disk: Path) -> None:
    (disk / FILLER).unlink()
