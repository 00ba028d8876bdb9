"""Topics, groups, producers and connections that come and go."""

import socket
import time
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, ShareConsumer, TopicPartition
from confluent_kafka.cimpl import NewTopic

from cases import WAIT_S, expect, until
from side import Side
from testbed.cluster import Cluster

from .load import KINDS

RECORDS = 30
# The cluster remembers each for seven days, so new ones would never level off here.
TRANSACTIONAL_IDS = 20
# The controllers keep as many events and names of deleted topics.
HISTORY = 10_000


def fill_history(side: Side) -> None:
    """Visits alone would take hours for this, and lists that still fill look like a leak.

    Only few topics exist at a time, because a leak could hide in the memory that a burst has freed.
    """
    for first in range(0, HISTORY, 10):
        names = [f"past-{number}" for number in range(first, first + 10)]
        for created in side.admin.create_topics([NewTopic(name, 1, 1) for name in names]).values():
            created.result()
        for deleted in side.admin.delete_topics(names).values():
            deleted.result()


def commit_texts(side: Side, number: int) -> None:
    """Commits so many bytes that the ring of each offset store turns several times in a run."""
    offsets = [TopicPartition(topic, 0, number, metadata=f"{number:4000}") for topic in KINDS]
    with side.consumer(f"texts-{number % 8}") as consumer:
        for _ in range(8):
            consumer.commit(offsets=offsets, asynchronous=False)


def visit(cluster: Cluster, side: Side, number: int) -> None:
    """A new topic gets records, a new group reads them, and both are deleted."""
    name, kind = f"visit-{number}", list(KINDS)[number % len(KINDS)]
    side.create(name, 3, KINDS[kind])
    if kind == "transactional":
        producer = side.transaction(f"visitor-{number // len(KINDS) % TRANSACTIONAL_IDS}")
        side.write(name, range(RECORDS), producer)
        producer.commit_transaction(WAIT_S)
    else:
        side.write(name, range(RECORDS), side.producer({"client.id": name}))
    match ("classic", "consumer", "share", "sdk", "classic")[number % 5]:
        case "share":
            work_off(cluster, side, name)
        case "sdk":
            read = cluster.plimsoll("consume", name, "--group", name, "--from=earliest", "--until-end")
            expect(len(read.splitlines()), RECORDS)
        case protocol:
            consume(side, name, protocol)
    until("the deletion of the group", lambda: is_deleted(side, name))
    side.admin.delete_topics([name])[name].result()
    for address in (*cluster.kafka, *cluster.listen, *cluster.controllers):
        with socket.create_connection(("127.0.0.1", int(address.split(":")[1]))) as broken:
            broken.send(bytes(number % 3))


def consume(side: Side, name: str, protocol: str) -> None:
    settings = {
        "group.id": name,
        "client.id": name,
        "group.protocol": protocol,
        "auto.offset.reset": "earliest",
    }
    with closing(Consumer(side.settings | settings)) as consumer:
        consumer.subscribe([name])
        expect([record.error() for record in consumer.consume(RECORDS, WAIT_S)], [None] * RECORDS)


def work_off(cluster: Cluster, side: Side, name: str) -> None:
    cluster.plimsoll("group", "set", name, "share.auto.offset.reset=earliest")
    offsets: set[int] = set()
    with closing(ShareConsumer(side.settings | {"group.id": name})) as worker:

        def has_all() -> bool:
            offsets.update(record.offset() for record in worker.poll(0.2))
            return len(offsets) == RECORDS

        worker.subscribe([name])
        until("all jobs", has_all)
        worker.commit_sync(WAIT_S)
    cluster.plimsoll("group", "set", name, "share.auto.offset.reset=")


def is_deleted(side: Side, group: str) -> bool:
    """The last member may still be leaving."""
    try:
        side.admin.delete_consumer_groups([group])[group].result()
    except KafkaException as error:
        expect(error.args[0].name(), "NON_EMPTY_GROUP")
        time.sleep(0.2)
        return False
    return True
