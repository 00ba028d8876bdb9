"""The recipe of docs/tasks/mirrormaker.md for moving from Kafka, with the settings that the page shows."""

import json
import re
from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import ConfigResource

from cases import expect, until
from oracle.apache import apache_kafka

from .downloads import connect_class
from .observer import Observer
from .program import running, write_properties
from .trial import Place

PAGES = [Path(__file__).parents[3] / "docs/tasks" / name for name in ("mirrormaker.md", "roll-back.md")]
ORDERS, PRICES = "orders", "prices"
TOPICS = {ORDERS: {"retention.ms": "86400000"}, PRICES: {"cleanup.policy": "compact"}}
PARTITIONS = 2
# Records for each partition in one write. Kafka deletes the first ones, so the offsets of the copy differ.
RECORDS, DELETED = 100, 30
# A group that has not read everything stands here.
BEHIND = 150


def recipe(kafka: str, plimsoll: str, way: str = "kafka->plimsoll") -> dict[str, str]:
    blocks = re.findall(r"```properties\n(.*?)```", "".join(page.read_text() for page in PAGES), re.DOTALL)
    [block] = (block for block in blocks if f"{way}.enabled" in block)
    lines = [line.split("=", 1) for line in block.splitlines() if line and not line.startswith("#")]
    settings = {key.strip(): value.strip() for key, value in lines}
    for key, value in {
        "kafka.bootstrap.servers": kafka,
        "plimsoll.bootstrap.servers": plimsoll,
    }.items():
        expect(key in settings, True)
        settings[key] = value
    # These only make the start cheaper.
    return settings | {"plugin.discovery": "service_load", "offset.storage.partitions": "2"}


def write(kafka: Observer, first: int) -> None:
    producer, errors = Producer(kafka.settings | {"enable.idempotence": True}), []
    for topic in TOPICS:
        for n in range(first * PARTITIONS, (first + RECORDS) * PARTITIONS):
            value = None if n % 10 == 9 else f"value {n}"
            more = {"headers": [("n", str(n))], "on_delivery": lambda error, _: errors.append(error)}
            producer.produce(topic, value, str(n), n % PARTITIONS, **more)
    expect((producer.flush(60), set(errors)), (0, {None}))


def commit(kafka: Observer, group: str, offset: int) -> None:
    with closing(Consumer(kafka.settings | {"group.id": group})) as consumer:
        offsets = [TopicPartition(ORDERS, partition, offset) for partition in range(PARTITIONS)]
        consumer.commit(offsets=offsets, asynchronous=False)


def contents(cluster: Observer, topic: str) -> dict[int, list[Any]]:
    return {
        partition: [(one.key(), one.value(), one.headers(), one.timestamp()) for one in records]
        for partition, records in cluster.records(topic).items()
    }


def moving_from_kafka(place: Place) -> None:
    """Records, settings and offsets arrive. A group at the end repeats nothing, and none skips a record."""
    command, plimsoll = connect_class(place.builds, "mirror.MirrorMaker"), place.observer
    with apache_kafka(place.builds, place.folder / "apache") as addresses:
        kafka = Observer(",".join(addresses))
        until("both brokers", lambda: len(kafka.admin.list_topics().brokers) == len(addresses))
        for topic, settings in TOPICS.items():
            kafka.create(topic, PARTITIONS, settings)
        write(kafka, 0)
        for deleted in kafka.admin.delete_records([TopicPartition(ORDERS, 0, DELETED)]).values():
            deleted.result()
        for group in ("done", "behind"):
            commit(kafka, group, DELETED)
        settings = recipe(",".join(addresses), place.cluster.servers)
        file = write_properties(place.folder / "mm2.properties", settings)
        with running([*command, file, "--clusters", "plimsoll"], place.folder) as program:

            def is_copied() -> bool:
                return all(contents(plimsoll, topic) == contents(kafka, topic) for topic in TOPICS)

            program.until("the copy", is_copied)
            # The applications work on Kafka for a while, and then stop.
            write(kafka, RECORDS)
            commit(kafka, "behind", BEHIND)
            commit(kafka, "done", 2 * RECORDS)
            program.until("the copy of the new records", is_copied)
            ends = {(ORDERS, 0): 2 * RECORDS - DELETED, (ORDERS, 1): 2 * RECORDS}
            program.until("the offsets at the end", lambda: plimsoll.committed("done") == ends)
            program.until(
                "the offsets before the end", lambda: len(plimsoll.committed("behind")) == PARTITIONS
            )
    behind = plimsoll.committed("behind")
    expect((behind[ORDERS, 0] <= BEHIND - DELETED, behind[ORDERS, 1] <= BEHIND), (True, True))
    for topic, wanted in TOPICS.items():
        [described] = plimsoll.admin.describe_configs([ConfigResource("topic", topic)]).values()
        expect({name: described.result()[name].value for name in wanted}, wanted)
        copies = plimsoll.admin.list_topics().topics[topic].partitions.values()
        expect([len(partition.replicas) for partition in copies], [len(place.cluster.kafka)] * PARTITIONS)
    listed = json.loads(place.cluster.plimsoll("group", "list", "-o", "json"))["groups"]
    expect([group["lag"] for group in listed if group["group"] == "done"], [0])
