"""The processes and disks of one case. Everything ends with the case."""

import contextlib
import errno
import json
import os
import random
import socket
import subprocess
from pathlib import Path
from typing import Any

from browser import WAIT_MAX_S, Browser

PASSWORD = "open-sesame"


class Skipped(Exception):
    """This machine can't run the case."""


def free_cluster_port() -> int:
    """The first of 16 free ports, below those that the kernel gives to connections."""
    while True:
        first = random.randrange(12_000, 20_000)
        with contextlib.suppress(OSError), contextlib.ExitStack() as sockets:
            for port in range(first, first + 16):
                sockets.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return first


class Rig:
    """A local cluster with its console, and a browser."""

    def __init__(self, binary: Path, folder: Path, shots: Path | None, ends: contextlib.ExitStack) -> None:
        self.binary, self.folder, self.shots, self.ends = binary, folder, shots, ends
        self.dir = folder / "cluster"
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("PLIMSOLL_")}
        self.env |= {"XDG_CONFIG_HOME": str(folder), "PLIMSOLL_LOG": "info,plimsoll_console=debug"}
        self.started: dict[str, Any] = {}
        self.browser = Browser(folder)
        ends.callback(self.browser.close)

    def disk(self, path: Path, size: str) -> None:
        """Mounts a small real filesystem."""
        path.mkdir(parents=True)
        mount = ["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(path)]
        if subprocess.run(mount, capture_output=True).returncode:
            raise Skipped("a real disk needs the right to mount a tmpfs")
        self.ends.callback(subprocess.run, ["umount", "--lazy", str(path)])

    def start(self, controllers: int = 1, spus: int = 1, *, tls: bool = False, limit: str = "1GiB") -> None:
        self.ends.callback(self.stop)
        size = f"--controllers {controllers} --spus {spus} --port {free_cluster_port()} --byte-limit {limit}"
        self.started = self.json(f"cluster start --local {size}" + " --tls" * tls, "--dir", str(self.dir))
        self.env["PLIMSOLL_CONTROLLER"] = ",".join(self.started["controllers"])
        if tls:
            for name, file in (("CA", "ca"), ("CERT", "me"), ("KEY", "me-key")):
                self.env[f"PLIMSOLL_{name}"] = str(self.dir / "certs" / f"{file}.pem")
            self.run("acl add --user me --allow admin")

    def stop(self) -> None:
        self.run("cluster stop --dir", str(self.dir))

    @property
    def url(self) -> str:
        return str(self.started["console"])

    @property
    def kafka(self) -> dict[str, Any]:
        return {"bootstrap.servers": ",".join(self.started["kafka"])}

    def pid(self, role: str, number: int) -> int:
        return next(
            int(it["pid"]) for it in self.started["processes"] if (it["role"], it["id"]) == (role, number)
        )

    def console_log(self) -> str:
        return (self.dir / "console.log").read_text()

    def run(self, line: str, *more: str, stdin: str = "", limit_s: int = WAIT_MAX_S) -> str:
        command = [str(self.binary), *line.split(), *more]
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=limit_s, env=self.env
        )
        assert done.returncode == 0, f"plimsoll {line} ended with {done.returncode}: {done.stderr[-2000:]}"
        return done.stdout

    def json(self, line: str, *more: str) -> Any:  # noqa: ANN401
        return json.loads(self.run(line, *more, "-o", "json"))

    def spawn(self, line: str, *more: str) -> subprocess.Popen[str]:
        command = [str(self.binary), *line.split(), *more]
        with (self.folder / "commands.log").open("a") as log:
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, env=self.env)
        self.ends.enter_context(process)
        self.ends.callback(process.kill)
        return process

    def feed(self, topic: str, record: str, records: int, per_s: int) -> subprocess.Popen[str]:
        """Starts a producer with a limited rate and a limited input."""
        file = self.folder / f"{topic}.txt"
        file.write_text(f"{record}\n" * records)
        return self.spawn(f"produce {topic} --rate {per_s} --file", str(file))

    def add_user(self, name: str, permission: str) -> None:
        self.run(f"user create {name}", stdin=PASSWORD)
        self.run(f"acl add --user {name} {permission}")

    def log_in(self, url: str, name: str) -> None:
        self.browser.open(url)
        self.browser.fill("user", name)
        self.browser.fill("password", PASSWORD)
        self.browser.click("main button")
        self.browser.wait("header", f"Log out {name}")

    def volume_page(self, spu: int) -> str:
        volume = self.json(f"disk --spu {spu}")["volumes"][0]
        return f"{self.url}/volume?spu={spu}&id={volume['volume_id']}"

    def shot(self, name: str) -> None:
        if self.shots:
            self.browser.save(self.shots / f"{name}.png")


def fill(folder: Path) -> None:
    """Takes every free byte of the filesystem of this folder, which must be a small one of the case."""
    assert folder.is_mount()
    with (folder / "junk").open("ab", buffering=0) as junk:
        try:
            while True:
                junk.write(bytes(1 << 20))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
