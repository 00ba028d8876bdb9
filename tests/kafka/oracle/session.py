"""One server under test: its connections, and the answers that the probes have got."""

import time
import uuid
from collections.abc import Callable, Iterable
from typing import Any

from .answers import Answers, comparable
from .wire import Connection, Fields, batch, message_class

WAIT_MAX_S = 60
# The first versions that have the ids of topics in the place of their names.
WITH_IDS = {"Produce": 13, "Fetch": 13, "OffsetCommit": 10, "OffsetFetch": 10, "TxnOffsetCommit": 6}
NOT_LEADER = 6
UNKNOWN_ID = uuid.UUID(int=7)

Versions = dict[int, range]


def versions_of(address: str) -> Versions:
    """Returns the versions that a server knows, by the key of the request."""
    connection = Connection(address)
    apis = connection.ask("ApiVersions", 0, {})["api_keys"]
    connection.close()
    return {api["api_key"]: range(api["min_version"], api["max_version"] + 1) for api in apis}


def until(what: str, attempt: Callable[[], object]) -> None:
    ends = time.monotonic() + WAIT_MAX_S
    while not attempt():
        if time.monotonic() > ends:
            raise TimeoutError(f"waited {WAIT_MAX_S} s for {what}")
        time.sleep(0.05)


def other(node: int) -> int:
    """The other one of the two nodes."""
    return 3 - node


class Session:
    """`ask` prepares something. `probe` records the answers, which are compared later."""

    def __init__(self, addresses: list[str], versions: Versions) -> None:
        self.addresses = dict(enumerate(addresses, 1))
        self.connections = {node: Connection(address) for node, address in self.addresses.items()}
        self.known = versions
        self.answers: Answers = {}

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()

    def versions(self, api: str, first: int = 0) -> list[int]:
        """The versions from `first` on that Plimsoll offers."""
        kind = message_class(f"{api}Request")
        lowest, highest = kind.valid_versions
        assert self.known[kind.API_KEY][-1] <= highest, f"the folder schemas needs the newest {api}"
        return [version for version in self.known[kind.API_KEY] if max(first, lowest) <= version]

    def ask(self, api: str, fields: Fields, node: int = 1, version: int | None = None) -> Fields:
        version = self.versions(api)[-1] if version is None else version
        if api in WITH_IDS and version >= WITH_IDS[api]:
            # Probes of OffsetFetch have the fields of its old versions, too.
            fields = self.with_ids(fields | {"topics": None} if api == "OffsetFetch" else fields)
        return self.connections[node].ask(api, version, fields)

    def id_of(self, topic: str) -> uuid.UUID:
        found = self.ask("Metadata", {"topics": [{"name": topic}], "allow_auto_topic_creation": False})
        return found["topics"][0]["topic_id"] or UNKNOWN_ID

    def with_ids(self, value: Any) -> Any:  # noqa: ANN401
        """Gives each topic of a request its present id, unless it has one."""
        if isinstance(value, list):
            return [self.with_ids(one) for one in value]
        if not isinstance(value, dict):
            return value
        if name := value.get("name", value.get("topic")):
            return {"topic_id": self.id_of(name)} | value
        return {key: self.with_ids(inner) for key, inner in value.items()}

    def note(self, name: str, version: int, fields: Fields) -> None:
        assert (name, version) not in self.answers, f"two probes are called {name}"
        self.answers[name, version] = comparable(fields)

    def probe(
        self, name: str, api: str, fields: Fields, node: int = 1, versions: Iterable[int] | None = None
    ) -> Fields:
        """Sends a request at each version, and returns the last answer."""
        answer: Fields = {}
        for version in self.versions(api) if versions is None else versions:
            answer = self.ask(api, fields, node, version)
            self.note(f"{api}: {name}", version, answer)
        return answer

    def probe_once(self, name: str, api: str, fields: Fields, node: int = 1) -> Fields:
        """As `probe`, at the newest version only: for a request that changes its own next answer."""
        return self.probe(name, api, fields, node, self.versions(api)[-1:])

    def probe_batch(self, name: str, fields: Fields, node: int) -> None:
        """Sends one batch at the newest version. As a client does, it repeats it if the node asks."""
        answer = self.ask("Produce", fields, node)
        if answer["responses"][0]["partition_responses"][0]["error_code"] == NOT_LEADER:
            answer = self.ask("Produce", fields, node)
        self.note(f"Produce: {name}", self.versions("Produce")[-1], answer)

    def partitions(self, topic: str, node: int = 1) -> list[Fields]:
        found = self.ask("Metadata", {"topics": [{"name": topic}], "allow_auto_topic_creation": False}, node)
        return sorted(found["topics"][0]["partitions"], key=lambda partition: partition["partition_index"])

    def create(self, topic: str, partitions: int = 1, replicas: int = 2) -> list[int]:
        """Creates a topic, waits until it serves, and returns the leader of each partition."""
        wanted = {"name": topic, "num_partitions": partitions, "replication_factor": replicas}
        created = self.ask("CreateTopics", {"topics": [wanted], "timeout_ms": 20_000})
        assert created["topics"][0]["error_code"] == 0, created

        def is_ready(partition: Fields) -> bool:
            if len(partition["isr_nodes"]) < replicas or partition["leader_id"] < 0:
                return False
            asked = {"partition_index": partition["partition_index"], "timestamp": -1}
            fields = {"replica_id": -1, "topics": [{"name": topic, "partitions": [asked]}]}
            found = self.ask("ListOffsets", fields, partition["leader_id"])
            return bool(found["topics"][0]["partitions"][0]["error_code"] == 0)

        for node in self.connections:
            until(topic, lambda: sum(map(is_ready, self.partitions(topic, node))) == partitions)  # noqa: B023
        return [partition["leader_id"] for partition in self.partitions(topic)]

    def delete(self, topic: str) -> None:
        self.ask("DeleteTopics", {"topics": [{"name": topic}], "timeout_ms": 20_000})
        until(
            f"the end of {topic}", lambda: not any(self.partitions(topic, node) for node in self.connections)
        )

    def write(self, topic: str, node: int, values: list[bytes], partition: int = 0, **more: int) -> None:
        """Writes one batch with acks=all."""
        answer = self.ask(
            "Produce", produce(topic, batch(values, transactional=False, **more), partition), node
        )
        assert answer["responses"][0]["partition_responses"][0]["error_code"] == 0, answer

    def coordinator(self, group: str) -> int:
        """Returns the node that coordinates a group, once it serves the group."""
        node = -1

        def serves() -> bool:
            nonlocal node
            node = self.ask("FindCoordinator", {"key": group}, version=2)["node_id"]
            fields = {"group_id": group, "topics": None}
            return node > 0 and not self.ask("OffsetFetch", fields, node, version=7)["error_code"]

        until(f"the coordinator of {group}", serves)
        return node


def produce(topic: str, records: bytes, partition: int = 0, acks: int = -1) -> Fields:
    data = [{"name": topic, "partition_data": [{"index": partition, "records": records}]}]
    return {"transactional_id": None, "acks": acks, "timeout_ms": 10_000, "topic_data": data}
