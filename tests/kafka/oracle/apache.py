"""Apache Kafka from Maven Central, on the loopback interface."""

import contextlib
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from builds import jars
from testbed.ports import free_ports

VERSION = "4.4.0"
START_MAX_S = 180
CLUSTER_ID = "cGxpbXNvbGwtb3JhY2xlIQ"
# A short run is over before the optimising compiler pays off.
JAVA = ("java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
# The heap, the collector and the compiler of Kafka's own start script.
FAST_JAVA = (
    "java",
    "-Xmx1g",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
)


def class_path(builds: Path, program: str = "kafka_2.13") -> str:
    """Returns the class path of a part of Apache Kafka."""
    return jars(builds, {program: VERSION})


def settings(node: int, folder: Path, port: int, controller: int) -> str:
    """Node 1 is the controller, too. The defaults are those that Plimsoll has on two nodes."""
    listeners = f"PLAINTEXT://127.0.0.1:{port}"
    lines = {
        "node.id": node,
        "process.roles": "broker,controller" if node == 1 else "broker",
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}" if node == 1 else listeners,
        "advertised.listeners": listeners,
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": f"1@127.0.0.1:{controller}",
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "log.dirs": folder / f"data-{node}",
        "log.retention.ms": -1,
        "broker.rack": f"RACK{node}",
        "auto.create.topics.enable": "false",
        "default.replication.factor": 2,
        "offsets.topic.replication.factor": 2,
        "offsets.topic.num.partitions": 4,
        "transaction.state.log.replication.factor": 2,
        "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 4,
        "group.initial.rebalance.delay.ms": 0,
        "share.coordinator.state.topic.replication.factor": 1,
        "share.coordinator.state.topic.min.isr": 1,
        "share.coordinator.state.topic.num.partitions": 4,
    }
    return "".join(f"{key}={value}\n" for key, value in lines.items())


def wait_for_port(port: int, process: subprocess.Popen[bytes], folder: Path) -> None:
    ends = time.monotonic() + START_MAX_S
    while True:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return
        if process.poll() is not None or time.monotonic() > ends:
            raise RuntimeError(f"Apache Kafka does not start; see {folder}")
        time.sleep(0.2)


@contextlib.contextmanager
def apache_kafka(
    builds: Path,
    folder: Path,
    brokers: int = 2,
    changed: Mapping[str, object] | None = None,
    command: Sequence[str] = JAVA,
) -> Iterator[list[str]]:
    """Runs brokers, and yields their addresses. `changed` overrides their settings."""
    with running(builds, folder, brokers, lambda _node, _port: changed or {}, command) as processes:
        yield list(processes)


@contextlib.contextmanager
def running(
    builds: Path,
    folder: Path,
    brokers: int,
    changed: Callable[[int, int], Mapping[str, object]],
    command: Sequence[str] = FAST_JAVA,
) -> Iterator[dict[str, subprocess.Popen[bytes]]]:
    """Runs brokers, and yields their processes by address.

    `changed` gets the id and the port of each. In its values, `{controller}` is the controller's port.
    """
    java = [*command, "-cp", class_path(builds)]
    folder.mkdir(exist_ok=True)
    controller, *ports = free_ports(1 + brokers)
    with contextlib.ExitStack() as stack:
        processes = []
        for node, port in enumerate(ports, 1):
            file = folder / f"{node}.properties"
            more = "".join(f"{key}={value}\n" for key, value in changed(node, port).items())
            file.write_text(
                settings(node, folder, port, controller) + more.replace("{controller}", str(controller))
            )
            log = stack.enter_context((folder / f"{node}.log").open("wb"))
            storage = ["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(file)]
            subprocess.run([*JAVA, "-cp", class_path(builds), *storage], stdout=log, stderr=log, check=True)
            processes.append(
                stack.enter_context(subprocess.Popen([*java, "kafka.Kafka", file], stdout=log, stderr=log))
            )
            stack.callback(processes[-1].kill)
        for port, process in zip(ports, processes, strict=True):
            wait_for_port(port, process, folder)
        yield {f"127.0.0.1:{port}": process for port, process in zip(ports, processes, strict=True)}
