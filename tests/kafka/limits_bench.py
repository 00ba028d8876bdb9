"""Takes one node to its stated limits. Usage: limits_bench.py BINARY CLIENTS [SUBJECT[=NUMBER]...]

Each subject is measured at a tenth of its number, and then at all of it. The cost of a request is the
processor time of the node, so other work on the machine changes it little. The node has the memory that
docs/tasks/sizing.md asks for.
"""

import contextlib
import itertools
import os
import resource
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from figures import figure
from oracle.wire import Connection, batch
from testbed.cluster import LOADED_NODE_BYTES, Cluster

PRODUCE, FETCH, JOIN, HEARTBEAT, SYNC, INIT_PRODUCER, CONSUMER_HEARTBEAT = 0, 1, 11, 12, 14, 22, 68
ROUNDS, REQUESTS_A_ROUND, IN_FLIGHT = 3, 4000, 50
STEP_MAX_S = 900
SESSION_MS = 1_800_000
TOPIC, TOPIC_PARTITIONS = "t0", 100
NODE_MIB = 384

# Makes the requests of one round, for a node that has the given number of something.
Load = Callable[[int], object]


def number(value: int) -> bytes:
    return struct.pack(">i", value)


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def sized(value: bytes) -> bytes:
    return number(len(value)) + value


def compact(value: str) -> bytes:
    return bytes([len(value) + 1]) + value.encode()


def code_at(answer: bytes, position: int) -> int:
    return int.from_bytes(answer[position : position + 2], "big", signed=True)


class Node:
    """Connections to the only node of a cluster. The codec of kafka-python would be too slow."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.process = Path(f"/proc/{cluster.running['spu-1'].pid}")
        self.connections: list[Connection] = []
        self.requests = 0
        self.connect(IN_FLIGHT)

    def connect(self, count: int) -> None:
        while len(self.connections) < count:
            self.connections.append(Connection(self.cluster.servers))
            self.connections[-1].socket.settimeout(STEP_MAX_S)
            self.connections[-1].ask("ApiVersions", 0, {})

    def close(self) -> None:
        for connection in self.connections:
            connection.close()

    def create_topic(self, name: str, partitions: int) -> None:
        flags = ["--partitions", str(partitions), "--flush", "os", "--timeout", f"{STEP_MAX_S}s"]
        self.cluster.plimsoll("topic", "create", name, *flags, limit_s=STEP_MAX_S)

    def ask(self, api: int, version: int, bodies: Iterable[bytes], at_once: int = IN_FLIGHT) -> list[bytes]:
        """Sends each request on the next connection, and returns the answers without their headers."""
        head = struct.pack(">hhi", api, version, 0) + text("limits")
        requests = zip(bodies, itertools.cycle(self.connections))
        answers = []
        while sent := list(itertools.islice(requests, at_once)):
            for body, connection in sent:
                connection.socket.sendall(sized(head + body))
            for _, connection in sent:
                answers.append(connection.file.read(struct.unpack(">i", connection.file.read(4))[0])[4:])
        self.requests += len(answers)
        return answers

    def require(self, api: int, version: int, bodies: Iterable[bytes], code_position: int) -> list[bytes]:
        answers = self.ask(api, version, bodies)
        codes = {code_at(answer, code_position) for answer in answers}
        assert codes <= {0}, f"request {api} got the codes {codes}"
        return answers

    def until_taken(self, api: int, version: int, bodies: Sequence[bytes], code_position: int) -> None:
        """Repeats the requests that a new leader or coordinator refuses."""
        ends = time.monotonic() + STEP_MAX_S
        while bodies:
            codes = [code_at(answer, code_position) for answer in self.ask(api, version, bodies)]
            bodies = [body for body, code in zip(bodies, codes, strict=True) if code]
            assert time.monotonic() < ends, f"request {api} got the codes {set(codes)}"
            time.sleep(0.2)

    def cost_us(self, load: Load, count: int) -> float:
        seconds, requests = self.processor_seconds(), self.requests
        load(count)
        return (self.processor_seconds() - seconds) * 1e6 / (self.requests - requests)

    def processor_seconds(self) -> float:
        fields = (self.process / "stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self) -> float:
        return int((self.process / "status").read_text().split("RssAnon:")[1].split()[0]) / 1024


class Turns:
    """Picks the items of each round, so that all get their turn."""

    def __init__(self) -> None:
        self.counter = itertools.count()

    def of(self, count: int) -> Iterator[int]:
        return (turn % count for turn in itertools.islice(self.counter, REQUESTS_A_ROUND))


def produce(topic: str, partition: int, records: bytes) -> bytes:
    head = struct.pack(">hhi", -1, -1, 30_000)
    return head + number(1) + text(topic) + number(1) + number(partition) + sized(records)


def fetch(topic: str, partition: int) -> bytes:
    """Asks for the first batch."""
    head = struct.pack(">iiiib", -1, 0, 1, 1, 0)
    return head + number(1) + text(topic) + number(1) + struct.pack(">iqi", partition, 0, 1)


# Positions of the error code in the answers, with a topic name of two characters.
PRODUCE_CODE, FETCH_CODE = 16, 20


class Subject:
    """Something of which a node can have many."""

    limit = 20_000
    # As docs/tasks/sizing.md asks.
    memory_kib_each = 0

    def __init__(self, node: Node) -> None:
        self.node = node
        self.turns = Turns()

    def add(self, new: range) -> None:
        raise NotImplementedError

    def loads(self) -> dict[str, Load]:
        raise NotImplementedError


class Groups(Subject):
    """Classic groups with one member each."""

    memory_kib_each = 8
    joins_at_once = 500

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.members: list[bytes] = []
        node.connect(self.joins_at_once)

    def add(self, new: range) -> None:
        topics = bytes(2) + number(1) + text(TOPIC)
        protocols = text("consumer") + number(1) + text("range") + sized(topics + number(-1))
        assignment = sized(topics + number(1) + number(0) + number(-1))
        groups = [text(f"group-{index}") for index in new]
        joins = (group + number(SESSION_MS) * 2 + text("") + protocols for group in groups)
        syncs = []
        for group, joined in zip(groups, self.node.ask(JOIN, 1, joins, self.joins_at_once), strict=True):
            assert code_at(joined, 0) == 0, f"a join got the code {code_at(joined, 0)}"
            leader = joined[13 : 15 + code_at(joined, 13)]
            self.members.append(group + joined[2:6] + leader)
            syncs.append(self.members[-1] + number(1) + leader + assignment)
        self.node.require(SYNC, 0, syncs, 0)

    def loads(self) -> dict[str, Load]:
        def beat(count: int) -> None:
            self.node.require(HEARTBEAT, 0, (self.members[turn] for turn in self.turns.of(count)), 0)

        return {"heartbeat": beat}


class Members(Subject):
    """The members of one group of Kafka's new protocol. They give up partitions at once."""

    limit = 1000
    memory_kib_each = 8

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.epochs: list[int] = []

    def request(self, member: int) -> bytes:
        epoch = self.epochs[member]
        joining = number(SESSION_MS) + b"\2" + compact(TOPIC) + b"\0\1"
        fields = number(-1) + b"\0\0\1" if epoch else joining
        return b"\0" + compact("group") + compact(f"m{member}") + number(epoch) + b"\0\0" + fields + b"\0"

    def beat(self, members: Sequence[int]) -> None:
        answers = self.node.require(CONSUMER_HEARTBEAT, 0, [self.request(member) for member in members], 5)
        for member, answer in zip(members, answers, strict=True):
            self.epochs[member] = struct.unpack_from(">i", answer, 8 + max(answer[8], 1))[0]

    def add(self, new: range) -> None:
        for first in new[::IN_FLIGHT]:
            self.epochs += [0] * min(IN_FLIGHT, new.stop - first)
            self.beat(range(len(self.epochs)))
        for _ in range(3):
            self.beat(range(len(self.epochs)))

    def loads(self) -> dict[str, Load]:
        return {"heartbeat": lambda count: self.beat(list(self.turns.of(count)))}


class Partitions(Subject):
    """Partitions in ten topics. Each request is for the next partition."""

    memory_kib_each = 16

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.partitions: list[tuple[str, int]] = []
        self.names = iter("abcdefghij")
        self.records = batch([b"x"])

    def add(self, new: range) -> None:
        size = new.start or new.stop
        for _ in new[::size]:
            topic = f"p{next(self.names)}"
            self.node.create_topic(topic, size)
            self.partitions += [(topic, index) for index in range(size)]
            first = [produce(topic, index, self.records) for index in range(size)]
            self.node.until_taken(PRODUCE, 3, first, PRODUCE_CODE)

    def loads(self) -> dict[str, Load]:
        def write(count: int) -> None:
            requests = (produce(*self.partitions[turn], self.records) for turn in self.turns.of(count))
            self.node.require(PRODUCE, 3, requests, PRODUCE_CODE)

        def read(count: int) -> None:
            self.node.require(
                FETCH, 4, (fetch(*self.partitions[turn]) for turn in self.turns.of(count)), FETCH_CODE
            )

        return {"produce": write, "fetch": read}


class Connections(Subject):
    """Connections from one address, as behind a proxy."""

    limit = 4000
    memory_kib_each = 64

    def add(self, new: range) -> None:
        self.node.connect(new.stop)

    def loads(self) -> dict[str, Load]:
        return {
            "fetch": lambda _: self.node.require(FETCH, 4, [fetch(TOPIC, 0)] * REQUESTS_A_ROUND, FETCH_CODE)
        }


class Producers(Subject):
    """Idempotent producers of one partition."""

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.sequences: list[Iterator[int]] = []

    def write(self, producers: Iterable[int]) -> None:
        batches = (
            batch([b"x"], producer_id=producer + 1, epoch=0, sequence=next(self.sequences[producer]))
            for producer in producers
        )
        self.node.require(PRODUCE, 3, [produce(TOPIC, 0, records) for records in batches], PRODUCE_CODE)

    def add(self, new: range) -> None:
        self.sequences += [itertools.count() for _ in new]
        self.write(new)

    def loads(self) -> dict[str, Load]:
        return {"produce": lambda count: self.write(self.turns.of(count))}


class TransactionalIds(Subject):
    """Each request gives an id its next epoch, which the coordinator stores."""

    memory_kib_each = 2

    def initialise(self, ids: Iterable[int]) -> None:
        self.node.until_taken(INIT_PRODUCER, 0, [text(f"id-{index}") + number(60_000) for index in ids], 4)

    def add(self, new: range) -> None:
        self.initialise(new)

    def loads(self) -> dict[str, Load]:
        return {"init": lambda count: self.initialise(self.turns.of(count))}


SUBJECTS: dict[str, type[Subject]] = {
    "groups": Groups,
    "members": Members,
    "partitions": Partitions,
    "connections": Connections,
    "producers": Producers,
    "transactional_ids": TransactionalIds,
}


def measure(binary: Path, name: str, many: int) -> None:
    memory_mib = NODE_MIB + SUBJECTS[name].memory_kib_each * many // 1024
    flags = [f"--memory={memory_mib}MiB"]
    if name == "connections":
        flags += [f"--connections-max={many + 96}", f"--connections-per-address-max={many + 96}"]
    with contextlib.ExitStack() as ends:
        folder = Path(ends.enter_context(tempfile.TemporaryDirectory()))
        cluster = ends.enter_context(
            Cluster(binary, folder, 1, byte_limit=LOADED_NODE_BYTES, node_flags=flags)
        )
        node = ends.enter_context(contextlib.closing(Node(cluster)))
        node.create_topic(TOPIC, TOPIC_PARTITIONS)
        node.until_taken(PRODUCE, 3, [produce(TOPIC, 0, batch([b"x"]))], PRODUCE_CODE)
        # The first group makes the offset stores.
        cluster.plimsoll("consume", TOPIC, "--group", "first", "--until-end")
        subject = SUBJECTS[name](node)
        costs: dict[str, list[list[float]]] = {request: [] for request in subject.loads()}
        for new in (range(many // 10), range(many // 10, many)):
            subject.add(new)
            for request, load in subject.loads().items():
                costs[request].append([node.cost_us(load, new.stop) for _ in range(ROUNDS)])
                figure(f"limits_{new.stop}_{name}_{request}_us", costs[request][-1])
        for request, (of_few, of_many) in costs.items():
            growth = [cost / statistics.median(of_few) for cost in of_many]
            figure(f"limits_{name}_{request}_ratio", growth, at_most=1.5)
        figure(f"limits_{many}_{name}_memory_mib", [node.memory_mib()], at_most=memory_mib)


def main(binary: Path, chosen: Sequence[str]) -> None:
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    for word in chosen or SUBJECTS:
        name, _, given = word.partition("=")
        measure(binary, name, int(given or SUBJECTS[name].limit) // 10 * 10)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[3:])
