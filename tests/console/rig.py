"""The processes and disks of one case. Everything ends with the case."""

import contextlib
import json
import subprocess
from pathlib import Path
from typing import Any

from browser import WAIT_MAX_S, Browser
from testbed.cluster import ADMIN, Cluster
from testbed.disks import small_disk

PASSWORD = "open-sesame"


class Rig:
    """A local cluster with its console, and a browser."""

    # `start` sets these.
    cluster: Cluster
    console: subprocess.Popen[str]
    url: str

    def __init__(self, binary: Path, folder: Path, shots: Path | None, ends: contextlib.ExitStack) -> None:
        self.binary, self.folder, self.shots, self.ends = binary, folder, shots, ends
        self.dir = folder / "cluster"
        self.browser = Browser(folder)
        ends.callback(self.browser.close)

    def disk(self, path: Path, mib: int) -> None:
        self.ends.enter_context(small_disk(path, mib))

    def start(self, controllers: int = 1, spus: int = 1, *, tls: bool = False, limit_gib: int = 1) -> None:
        self.cluster = Cluster(
            self.binary,
            self.dir,
            spus,
            controllers=controllers,
            tls=tls,
            byte_limit=limit_gib << 30,
            node_flags=["--http-listen", "127.0.0.1:0"],
        )
        self.cluster.environment["XDG_CONFIG_HOME"] = str(self.folder)
        self.ends.enter_context(self.cluster)
        if tls:
            self.run(f"acl add --user {ADMIN} --allow admin")
        self.start_console()

    def start_console(self, *flags: str, variables: dict[str, str] | None = None) -> None:
        """It gets no certificate, so that each user must log in."""
        environment = self.cluster.environment | {"PLIMSOLL_LOG": "info,plimsoll_console=debug"}
        environment |= variables or {}
        for name in ("PLIMSOLL_CERT", "PLIMSOLL_KEY"):
            environment.pop(name, None)
        self.console = self._spawn(["console", "--listen", "127.0.0.1:0", *flags], "console.log", environment)
        assert self.console.stdout
        self.url = self.console.stdout.readline().split()[-1]

    @property
    def kafka(self) -> dict[str, Any]:
        return {"bootstrap.servers": self.cluster.servers}

    def pid(self, role: str, number: int) -> int:
        return self.cluster.running[f"{role}-{number}"].pid

    def console_log(self) -> str:
        return (self.folder / "console.log").read_text()

    def run(self, line: str, *more: str, stdin: str = "") -> str:
        return self.cluster.plimsoll(*line.split(), *more, stdin=stdin, limit_s=WAIT_MAX_S)

    def json(self, line: str, *more: str) -> Any:  # noqa: ANN401
        return json.loads(self.run(line, *more, "-o", "json"))

    def spawn(self, line: str, *more: str) -> subprocess.Popen[str]:
        return self._spawn([*line.split(), *more], "commands.log", self.cluster.environment)

    def _spawn(self, args: list[str], log_name: str, environment: dict[str, str]) -> subprocess.Popen[str]:
        with (self.folder / log_name).open("a") as log:
            process = subprocess.Popen(
                [self.binary, *args], stdout=subprocess.PIPE, stderr=log, text=True, env=environment
            )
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
