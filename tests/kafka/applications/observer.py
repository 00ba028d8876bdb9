"""Looks at topics and groups from outside of the application."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from cases import WAIT_S, until
from oracle.wire import Connection, Fields


def ask(address: str, api: str, version: int, fields: Fields) -> Fields | None:
    """Returns nothing if the node is down or answers with an error."""
    with suppress(OSError), closing(Connection(address)) as connection:
        answer = connection.ask(api, version, fields)
        return None if answer["error_code"] else answer
    return None


class Observer:
    """It joins no group and commits nothing."""

    def __init__(self, servers: str) -> None:
        self.addresses = servers.split(",")
        # Nodes stop on purpose, so refused connections are no news.
        self.settings = {"bootstrap.servers": servers, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.admin = AdminClient(self.settings)

    def create(self, topic: str, partitions: int, settings: Mapping[str, str] | None = None) -> None:
        new = NewTopic(topic, partitions, config=dict(settings or {}))
        self.admin.create_topics([new])[topic].result()
        until(f"topic {topic}", lambda: len(self.partitions(topic)) == partitions)

    def partitions(self, topic: str) -> list[int]:
        found = self.admin.list_topics(timeout=WAIT_S).topics.get(topic)
        return sorted(found.partitions) if found else []

    def coordinator(self, group: str) -> Fields | None:
        """Asks the first node that is up. The admin client would keep asking a coordinator that is down."""
        for address in self.addresses:
            found = ask(address, "FindCoordinator", 2, {"key": group})
            if found:
                return found
        return None

    def committed(self, group: str) -> dict[tuple[str, int], int]:
        """Returns the offsets of a group, or none while its coordinator moves."""
        node, asked = self.coordinator(group), {"group_id": group, "topics": None}
        found = node and ask(f"{node['host']}:{node['port']}", "OffsetFetch", 7, asked)
        return {
            (topic["name"], partition["partition_index"]): partition["committed_offset"]
            for topic in (found["topics"] if found else [])
            for partition in topic["partitions"]
        }

    @contextmanager
    def reader(self, topic: str) -> Iterator["Reader"]:
        settings = {"group.id": "observer", "enable.auto.commit": False, "enable.partition.eof": True}
        with closing(Consumer(self.settings | settings | {"auto.offset.reset": "error"})) as consumer:
            consumer.assign([TopicPartition(topic, at, OFFSET_BEGINNING) for at in self.partitions(topic)])
            yield Reader(consumer)

    def records(self, topic: str) -> dict[int, list[Any]]:
        """Reads each partition of a topic to its end."""
        partitions = self.partitions(topic)
        with self.reader(topic) as reader:
            until(f"the end of {topic}", lambda: len(reader.poll().ended) == len(partitions))
            return {partition: reader.records[partition] for partition in partitions}


class Reader:
    """Keeps all records of a topic that it has read."""

    def __init__(self, consumer: Consumer) -> None:
        self.consumer = consumer
        self.records: dict[int, list[Any]] = defaultdict(list)
        self.ended: set[int] = set()

    def poll(self) -> "Reader":
        for message in self.consumer.consume(10_000, 0.05):
            if not message.error():
                self.records[message.partition()].append(message)
            elif message.error().name() == "_PARTITION_EOF":
                self.ended.add(message.partition())
        return self
