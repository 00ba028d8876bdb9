"""podman builds the image from the last stage of the Containerfile, and runs it. Nothing is pulled."""

import json
import os
import subprocess
from pathlib import Path

from client import PARTITIONS
from load import Load
from machine import REPOSITORY, attempt, run, wait_for
from network import Place
from release import World

CONTAINER = REPOSITORY / "deploy/container"
IMAGE = "localhost/plimsoll"


class Podman:
    """An engine in a network namespace without a route, with all its files in one folder."""

    def __init__(self, world: World) -> None:
        self.folder, self.place = world.folder / "podman", Place("podman", "127.0.0.1")
        self.folder.mkdir()
        run(*self.place.enter, "ip", "link", "set", "lo", "up")
        # The default limits of podman can exceed those of its caller.
        (self.folder / "containers.conf").write_text(
            f"""
            [containers]
            default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
            log_driver = "k8s-file"
            [network]
            network_backend = "netavark"
            network_config_dir = "{self.folder}/networks"
            [engine]
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            lock_type = "file"
            runtime = "runc"
            tmp_dir = "{self.folder}/tmp"
            """
        )
        storage = f'[storage]\ndriver = "vfs"\ngraphroot = "{self.folder}/store"\nrunroot = "/run/store"\n'
        (self.folder / "storage.conf").write_text(storage)
        os.environ["CONTAINERS_CONF"] = str(self.folder / "containers.conf")
        os.environ["CONTAINERS_STORAGE_CONF"] = str(self.folder / "storage.conf")
        self.command = (*self.place.enter, "podman")
        self._build(world.binary)

    def __call__(self, *arguments: str | Path, given: str = "") -> str:
        return run(*self.command, *arguments, given=given)

    def _build(self, binary: Path) -> None:
        """The first stage would pull Debian, so its one command runs on this machine."""
        context = self.folder / "context"
        run(CONTAINER / "root-files", binary, context / "root-files")
        run("tar", "-C", context, "-cf", self.folder / "root.tar", "root-files")
        self("import", self.folder / "root.tar", "localhost/root")
        text = (CONTAINER / "Containerfile").read_text()
        last_stage = text[text.index("\nFROM scratch") :]
        (context / "Containerfile").write_text(f"FROM localhost/root AS root{last_stage}")
        self("build", "--format", "docker", "--pull=never", "-t", IMAGE, context)

    def plimsoll(self, container: str, *arguments: str, given: str = "") -> str:
        return self("exec", "-i", container, "plimsoll", *arguments, given=given)

    def wait_until_formed(self, container: str, nodes: int) -> None:
        self.plimsoll(container, "cluster", "wait", "--spus", str(nodes), "--for", "2min")


def runs_read_only_without_root(podman: Podman) -> None:
    confined = ("--network", "none", "--read-only", "--read-only-tmpfs=false", "--cap-drop", "all")
    limited = ("-e", "PLIMSOLL_BYTE_LIMIT=256MiB")
    podman("run", "-d", "--name", "alone", "--pull=never", *confined, *limited, IMAGE)
    try:
        podman.wait_until_formed("alone", 1)
        pid = podman("inspect", "--format", "{{.State.Pid}}", "alone").strip()
        status = Path(f"/proc/{pid}/status").read_text()
        assert "Uid:\t65532\t65532" in status and "CapEff:\t0000000000000000" in status, status
        records = "".join(f"{number}\n" for number in range(100))
        podman.plimsoll("alone", "topic", "create", "hello")
        podman.plimsoll("alone", "produce", "hello", given=records)
        assert podman.plimsoll("alone", "consume", "hello", "--until-end") == records
        podman("healthcheck", "run", "alone")
        podman("stop", "--time", "60", "alone")
        assert podman("inspect", "--format", "{{.State.ExitCode}}", "alone").strip() == "0"
    finally:
        attempt(*podman.command, "rm", "--force", "--volumes", "alone")


def compose(podman: Podman) -> None:
    """A Kafka client on the host and one in the network of the containers use the cluster of compose.yaml."""
    socket = Path("/run/podman-test.sock")
    with (podman.folder / "service.log").open("w") as log:
        serve = ("system", "service", "--time=0", f"unix://{socket}")
        service = subprocess.Popen([*podman.command, *serve], stderr=log)
    engine = ("env", f"DOCKER_HOST=unix://{socket}", f"DOCKER_CONFIG={podman.folder}")
    command = (
        *podman.place.enter,
        *engine,
        "docker-compose",
        "-p",
        "test",
        "-f",
        str(CONTAINER / "compose.yaml"),
    )
    try:
        wait_for("podman serves", socket.exists)
        run(*command, "up", "--detach", "--pull", "never")
        podman.wait_until_formed("test-spu-1-1", 3)
        neighbour = json.loads(podman("inspect", "test-controller-1-1"))[0]
        # The client takes the network and the name server of that container.
        names = ("unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"')
        beside = ["nsenter", "-n", "-t", str(neighbour["State"]["Pid"]), *names, neighbour["ResolvConfPath"]]
        for topic, enter, address in (
            ("host", podman.place.enter, "127.0.0.1:19091"),
            ("neighbour", beside, "spu-1:9092"),
        ):
            podman.plimsoll("test-spu-1-1", "topic", "create", topic, "--partitions", str(PARTITIONS))
            load = Load(enter, {"bootstrap.servers": address}, topic, podman.folder)
            with load.running():
                load.goes_on()
    finally:
        attempt(*command, "down", "--volumes", "--timeout", "1")
        service.terminate()


CASES = (runs_read_only_without_root, compose)
