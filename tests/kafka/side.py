"""A cluster of either kind, as the tests of mirrors and queues change and read it."""

import json
import time
from collections.abc import Iterable
from contextlib import closing
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from applications.observer import Observer
from cases import WAIT_S, expect, until
from testbed.cluster import Cluster

CLEANED = {
    "cleanup.policy": "compact",
    "segment.ms": "100",
    "max.compaction.lag.ms": "100",
    "min.cleanable.dirty.ratio": "0",
}
STALE_METADATA = {"_UNKNOWN_PARTITION", "UNKNOWN_TOPIC_OR_PART", "NOT_LEADER_FOR_PARTITION"}


class Side(Observer):
    """Unless a call names another one, it means partition 0."""

    def producer(self, more: dict[str, object] | None = None) -> Producer:
        return Producer(self.settings | {"enable.idempotence": True} | (more or {}))

    def transaction(self, name: str) -> Producer:
        """Returns a new producer with an open transaction."""
        producer = self.producer({"transactional.id": name})
        producer.init_transactions(WAIT_S)
        producer.begin_transaction()
        return producer

    def write(self, topic: str, keys: Iterable[object], by: Producer | None = None, **more: Any) -> None:  # noqa: ANN401
        producer, errors = self.producer() if by is None else by, set()
        for key in map(str, keys):
            fields = {"value": f"of {key}", "partition": 0, "headers": [("key", key), ("none", None)]} | more
            producer.produce(
                topic, key=key, on_delivery=lambda error, _: errors.add(error and error.name()), **fields
            )
        expect((producer.flush(WAIT_S), errors), (0, {None}))

    def contents(self, topic: str) -> list[tuple[Any, ...]]:
        found = (one for records in self.records(topic).values() for one in records)
        return [
            (it.offset(), it.partition(), it.timestamp(), it.key(), it.value(), it.headers()) for it in found
        ]

    def offsets(self, topic: str) -> list[int]:
        return [record[0] for record in self.contents(topic)]

    def consumer(self, group: str) -> closing[Consumer]:
        return closing(Consumer(self.settings | {"group.id": group, "auto.offset.reset": "earliest"}))

    def ends(self, topic: str) -> tuple[int, int]:
        """Asks again if the topic or its leader changes during the call."""
        deadline = time.monotonic() + WAIT_S
        while self.partitions(topic):
            try:
                with self.consumer("observer") as consumer:
                    start, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), WAIT_S)
            except KafkaException as error:
                if error.args[0].name() not in STALE_METADATA or time.monotonic() > deadline:
                    raise
            else:
                return start, end
        return -1, -1

    def commit(self, topic: str, offset: int, **more: Any) -> None:  # noqa: ANN401
        """The group has the name of the topic."""
        with self.consumer(topic) as consumer:
            consumer.commit(offsets=[TopicPartition(topic, 0, offset, **more)], asynchronous=False)

    def delete_records(self, topic: str, before: int) -> None:
        [deleted] = self.admin.delete_records([TopicPartition(topic, 0, before)]).values()
        deleted.result()

    def make_again(self, topic: str) -> None:
        self.admin.delete_topics([topic])[topic].result()
        until("the deletion", lambda: not self.partitions(topic))
        # With ZooKeeper, the name stays taken a little longer.
        until("a free name", lambda: not self.admin.create_topics([NewTopic(topic, 1)])[topic].exception())
        until("the new topic", lambda: bool(self.partitions(topic)))

    def configure(self, kind: str, name: str, values: dict[str, str]) -> None:
        entries = [ConfigEntry(*pair, incremental_operation=AlterConfigOpType.SET) for pair in values.items()]
        [changed] = self.admin.incremental_alter_configs(
            [ConfigResource(kind, name, incremental_configs=entries)]
        ).values()
        changed.result()

    def setting(self, topic: str, name: str) -> str:
        [described] = self.admin.describe_configs([ConfigResource("topic", topic)]).values()
        return str(described.result()[name].value)

    def clean(self, topic: str, gone: int) -> None:
        """Waits until an offset has no record. Kafka leaves the newest segment alone, so this writes on."""

        def is_gone() -> bool:
            self.write(topic, ["roll"])
            return gone not in self.offsets(topic)

        until(f"the cleaning of {topic}", is_gone)


def shown(cluster: Cluster, *words: str) -> Any:  # noqa: ANN401
    return json.loads(cluster.plimsoll(*words, "-o", "json"))


def drill(cluster: Cluster, nodes: Iterable[int] = (), *, ends: bool = False) -> None:
    """Makes the disks of these nodes full, one after the other, or ends that. The default is all nodes."""
    for spu in nodes or range(1, len(cluster.kafka) + 1):
        cluster.plimsoll("disk", "drill", "--spu", str(spu), "--end" if ends else "--ttl=10min")
        await_disk(cluster, spu, is_full=not ends)


def is_read_only(cluster: Cluster, spu: int) -> bool:
    [volume] = shown(cluster, "disk", "--spu", str(spu))["volumes"]
    return bool(volume["level"] == "read-only")


def await_disk(cluster: Cluster, spu: int, *, is_full: bool) -> None:
    until(f"the disk of node {spu}", lambda: is_read_only(cluster, spu) == is_full)


def move_leader(cluster: Cluster, topic: str) -> None:
    """The cluster must have two nodes."""
    other = 3 - shown(cluster, "topic", "describe", topic)["topic"]["partitions"][0]["leader"]
    cluster.reorder(topic, 0, [other, 3 - other])
