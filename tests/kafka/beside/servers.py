"""A running cluster of either kind, and the clients that load it."""

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from builds import go_program
from oracle import apache
from testbed.cluster import Cluster
from testbed.ports import free_ports

CLIENT_MAX_S = 200
# Deleted topics must free their space soon. With 0, the scheduler of Kafka spins.
DELETE_DELAY_MS = 1000

Result = dict[str, float]


def load_program(builds: Path) -> Path:
    """Builds our client for both servers, which uses franz-go."""
    return go_program(builds, Path(__file__).parent / "load")


@dataclass(frozen=True)
class Servers:
    """The processes of a cluster, as one of its listeners shows them."""

    program: Path
    seeds: str
    processes: Sequence[subprocess.Popen[bytes]]
    certs: Path | None = None

    def command(self, mode: str, **flags: object) -> list[str]:
        flags |= {"seeds": self.seeds, "certs": self.certs or ""}
        return [str(self.program), mode, *(f"-{name.replace('_', '-')}={it}" for name, it in flags.items())]

    def load(self, mode: str, **flags: object) -> Result:
        """Runs the client, and returns its figures."""
        done = subprocess.run(
            self.command(mode, **flags), capture_output=True, text=True, timeout=CLIENT_MAX_S
        )
        if done.returncode:
            raise RuntimeError(f"{mode} {flags} at {self.seeds}: {done.stderr[-2000:]}")
        return dict(json.loads(done.stdout))

    def create(self, topic: str, partitions: int, replicas: int, *settings: str) -> None:
        """Returns when each partition has taken a record."""
        in_sync = f"min.insync.replicas={max(1, replicas - 1)}"
        joined = ",".join([in_sync, *settings])
        self.load("create", topic=topic, partitions=partitions, replicas=replicas, set=joined)

    def wait_for_nodes(self, nodes: int) -> None:
        """A broker of Kafka opens its port before the others know of it."""
        ends = time.monotonic() + apache.START_MAX_S
        while True:
            try:
                return self.create(f"first-{time.time_ns()}", 1, nodes)
            except RuntimeError:
                if time.monotonic() > ends:
                    raise
                time.sleep(0.2)

    def processor_s(self) -> float:
        fields = (Path(f"/proc/{it.pid}/stat").read_text().rsplit(")")[1].split() for it in self.processes)
        return sum(int(of_one[11]) + int(of_one[12]) for of_one in fields) / os.sysconf("SC_CLK_TCK")

    def resident_mib(self) -> float:
        pages = sum(int(Path(f"/proc/{it.pid}/statm").read_text().split()[1]) for it in self.processes)
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def of_plimsoll(program: Path, cluster: Cluster) -> Servers:
    """From now on, new topics acknowledge without a sync, as those of Kafka do."""
    cluster.plimsoll("topic", "defaults", "set", "--flush", "os")
    certs = cluster.certs if cluster.tls_flags else None
    return Servers(program, cluster.servers, list(cluster.running.values()), certs)


@contextlib.contextmanager
def of_kafka(
    program: Path, builds: Path, folder: Path, nodes: int, certs: Path | None, more: Mapping[str, object]
) -> Iterator[Servers]:
    """With `certs`, clients use TLS. Brokers replicate without it."""
    secure = dict(enumerate(free_ports(nodes), 1))

    def settings(node: int, port: int) -> dict[str, object]:
        # The controller keeps its files off the disk of its broker, as ours does.
        ours: dict[str, object] = {"metadata.log.dir": folder / f"metadata-{node}", **more}
        ours |= {"log.segment.delete.delay.ms": DELETE_DELAY_MS, "file.delete.delay.ms": DELETE_DELAY_MS}
        # A new group waits for further members as long as ours does. Kafka's default is 3 s.
        ours["group.initial.rebalance.delay.ms"] = 500
        for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
            ours[f"{topic}.replication.factor"] = nodes
        if certs is None:
            return ours
        store = folder / "servers.pem"
        store.write_text((certs / "servers-key.pem").read_text() + (certs / "servers.pem").read_text())
        listeners = f"PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:{secure[node]}"
        return ours | {
            "listeners": listeners + (",CONTROLLER://127.0.0.1:{controller}" if node == 1 else ""),
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": store,
        }

    with apache.running(builds, folder, nodes, settings) as brokers:
        plain = Servers(program, ",".join(brokers), list(brokers.values()))
        plain.wait_for_nodes(nodes)
        seeds = ",".join(f"127.0.0.1:{port}" for port in secure.values())
        yield Servers(program, seeds, plain.processes, certs) if certs else plain
