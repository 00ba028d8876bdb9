"""Filesystems of any size in sparse files, which take only what is written."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from testbed import disks


@contextlib.contextmanager
def large_disk(folder: Path, gib: int, *, has_journal: bool = False) -> Iterator[Path]:
    """Mounts ext4 at a new folder. The image and its loop device go away with the mount."""
    folder.mkdir()
    image = folder.with_suffix(".image")
    journal = ["-J", "size=16"] if has_journal else ["-O", "^has_journal"]
    make = ["mkfs.ext4", "-q", "-m0", "-N8192", *journal, "-E", "nodiscard", str(image)]
    mount = ["mount", "-o", "loop,noinit_itable", str(image), str(folder)]
    try:
        try:
            with image.open("wb") as file:
                file.truncate(gib << 30)
            for command in (make, mount):
                subprocess.run(command, capture_output=True, check=True)
        except (OSError, subprocess.CalledProcessError):
            why = "a large disk needs mkfs.ext4, and the right to mount a loop device"
            raise disks.MountError(why) from None
        finally:
            image.unlink(missing_ok=True)
        yield folder
    finally:
        if folder.is_mount():
            subprocess.run(["umount", "--lazy", folder], check=True)


def leave_free(disk: Path, free_bytes: int) -> None:
    """Grows or shrinks another program's file until this much is free, or the file is empty."""
    missing_bytes = free_bytes - shutil.disk_usage(disk).free
    if missing_bytes <= 0:
        disks.fill(disk, free_bytes)
    elif disks.is_filled(disk):
        with (disk / disks.FILLER).open("ab") as file:
            file.truncate(max(file.tell() - missing_bytes, 0))
            # The blocks are free only after the journal has committed.
            os.fsync(file.fileno())
