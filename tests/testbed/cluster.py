"""A cluster of real processes on this machine."""

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from .ports import free_ports

START_MAX_S = 60
STOP_MAX_S = 20
COMMAND_MAX_S = 60
# The user of the certificate with which commands log in to a cluster with TLS.
ADMIN = "admin"
# With a size of its own, a node does not depend on the share of this machine's disk that is free.
NODE_BYTES = 1 << 30
# For a cluster that takes a load for minutes.
LOADED_NODE_BYTES = 8 << 30


class Cluster:
    """Controllers and storage nodes. They run inside `with`, and keep their data for the next start.

    Leaders and replicas stay in place unless a fault or the test needs a move, or `rebalances` is set.
    """

    def __init__(
        self,
        binary: Path,
        folder: Path,
        nodes: int,
        *,
        controllers: int = 1,
        tls: bool = False,
        auto_create: bool = True,
        partitions: int = 1,
        byte_limit: int | None = NODE_BYTES,
        rebalances: bool = False,
        node_flags: Sequence[str] = (),
    ) -> None:
        self.binary, self.folder, self.auto_create = binary, folder, auto_create
        # Those of a topic for which the client gives no number.
        self.partitions = partitions
        self.byte_limit, self.node_flags = byte_limit, node_flags
        self._controller_flags = [] if rebalances else ["--no-rebalance"]
        folder.mkdir(exist_ok=True)
        ports = free_ports(controllers + 2 * nodes)
        self.controllers = [f"127.0.0.1:{ports.pop()}" for _ in range(controllers)]
        self._voters = [f"--controller={number}@{at}" for number, at in enumerate(self.controllers, 1)]
        self.listen = [f"127.0.0.1:{port}" for port in ports[:nodes]]
        self.kafka = [f"127.0.0.1:{port}" for port in ports[nodes:]]
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.certs = folder / "certs"
        # The environment of a command that uses this cluster.
        self.environment = clean_environment() | {"PLIMSOLL_CONTROLLER": ",".join(self.controllers)}
        self.tls_flags: list[str] = []
        if tls:
            self._make_certificates()

    def _make_certificates(self) -> None:
        for args in (["init"], ["server", "servers"], ["client", ADMIN]):
            self.plimsoll("certs", *args, "--dir", str(self.certs))
        for flag, file in (("ca", "ca"), ("cert", "servers"), ("key", "servers-key")):
            self.tls_flags += [f"--tls-{flag}", str(self.certs / f"{file}.pem")]
        for name, file in (("CA", "ca"), ("CERT", ADMIN), ("KEY", f"{ADMIN}-key")):
            self.environment[f"PLIMSOLL_{name}"] = str(self.certs / f"{file}.pem")

    @property
    def servers(self) -> str:
        """Addresses for `bootstrap.servers`."""
        return ",".join(self.kafka)

    def __enter__(self) -> Self:
        try:
            self.start_all()
        except BaseException:
            self.stop_all()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        self.stop_all()

    def start_controllers(self) -> None:
        for index in range(len(self.controllers)):
            self.start_controller(index)

    def start_controller(self, index: int) -> None:
        args = [
            "controller",
            "run",
            "--id",
            str(index + 1),
            "--listen",
            self.controllers[index],
            "--bootstrap",
            *self._controller_flags,
        ]
        self._start(f"controller-{index + 1}", args)

    def start_all(self) -> None:
        self.start_controllers()
        for node in range(len(self.kafka)):
            self.start_node(node)
        self.wait_until_online()

    def wrapper(self, name: str) -> Sequence[str]:
        """The command under which a server runs, such as a profiler."""
        return ()

    def _start(self, name: str, args: list[str]) -> None:
        data = self.folder / name
        data.mkdir(exist_ok=True)
        with (self.folder / f"{name}.log").open("ab") as log:
            command = [*self.wrapper(name), str(self.binary), *args, *self._voters, *self.tls_flags]
            command += ["--data-dir", str(data)]
            self.running[name] = subprocess.Popen(command, stdout=log, stderr=log, env=clean_environment())

    def start_node(self, node: int, *flags: str) -> None:
        args = ["spu", "run", "--id", str(node + 1), *flags]
        args += ["--listen", self.listen[node], "--kafka-listen", self.kafka[node], *self.node_flags]
        # A test of librdkafka wants these names.
        args += ["--rack", f"RACK{node + 1}", "--default-partitions", str(self.partitions)]
        args += ["--auto-create-topics"] if self.auto_create else []
        args += ["--byte-limit", str(self.byte_limit)] if self.byte_limit else []
        self._start(f"spu-{node + 1}", args)

    def stop(self, name: str) -> None:
        process = self.running.pop(name)
        process.terminate()
        try:
            process.wait(STOP_MAX_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def kill(self, name: str) -> None:
        process = self.running.pop(name)
        process.kill()
        process.wait()

    def stop_all(self) -> None:
        for name in reversed(list(self.running)):
            self.stop(name)

    def restart_nodes(self) -> None:
        """Stops every storage node in order, and starts it again."""
        for node in range(len(self.kafka)):
            self.stop(f"spu-{node + 1}")
            self.start_node(node)
        self.wait_until_online()

    def plimsoll(self, *args: str, stdin: str = "", limit_s: int = COMMAND_MAX_S) -> str:
        """Runs a command of our own client and returns what it prints."""
        done = subprocess.run(
            [str(self.binary), *args],
            input=stdin,
            capture_output=True,
            text=True,
            timeout=limit_s,
            env=self.environment,
        )
        if done.returncode:
            # A check that fails may give its reason only in its document.
            said = (done.stderr.strip() or done.stdout.strip())[-2000:]
            raise RuntimeError(f"plimsoll {' '.join(args)[:200]} ended with {done.returncode}: {said}")
        return done.stdout

    def reorder(self, topic: str, index: int, replicas: list[int]) -> None:
        """Lets the first of these replicas lead for good."""
        self.plimsoll("partition", "reassign", f"{topic}/{index}", "--to", ",".join(map(str, replicas)))
        ends = time.monotonic() + COMMAND_MAX_S
        # Until the new order counts, controllers that rebalance would give the lead back.
        while (
            json.loads(self.plimsoll("topic", "describe", topic, "-o", "json"))["topic"]["partitions"][index][
                "replicas"
            ]
            != replicas
        ):
            assert time.monotonic() < ends, "the reassignment does not end"
        self.plimsoll("partition", "elect", f"{topic}/{index}", "--to", str(replicas[0]))
        self.until_nodes_know()

    def until_nodes_know(self) -> None:
        """Waits until each online node knows all changes so far, such as a new leader."""
        self.plimsoll("cluster", "wait", "--up-to-date", "--for", f"{START_MAX_S}s", limit_s=2 * START_MAX_S)

    def wait_until_online(self) -> None:
        ends = time.monotonic() + START_MAX_S
        while True:
            with contextlib.suppress(RuntimeError, subprocess.TimeoutExpired):
                if self.plimsoll("spu", "list").count("online") == len(self.kafka):
                    return
            ended = [name for name, process in self.running.items() if process.poll() is not None]
            if ended or time.monotonic() > ends:
                raise RuntimeError(f"the nodes are not online, {ended} ended; see {self.folder}")
            time.sleep(0.2)


def clean_environment() -> dict[str, str]:
    """Leaves out settings of the caller that would change the cluster."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PLIMSOLL_")}
