"""A Kafka client. It writes numbered records until its input ends, and then reads the whole topic back.

    client.py SETTINGS TOPIC FIRST PADDING

It prints the number of acknowledged records, and ends with 0 if the topic has each record once, in order.
"""

import json
import select
import sys
import time

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

from machine import PATIENCE_S, Json

PARTITIONS = 6


def write(settings: Json, topic: str, first: int, padding: int) -> int:
    acknowledged, failures = first, []

    def delivered(error: KafkaError | None, _: Message) -> None:
        nonlocal acknowledged
        if error:
            failures.append(error)
        else:
            acknowledged += 1

    patient = {"enable.idempotence": True, "message.timeout.ms": 0, "reconnect.backoff.max.ms": 1000}
    producer, number = Producer(settings | patient), first
    while not select.select([sys.stdin], [], [], 0.05)[0]:
        for _ in range(PARTITIONS if len(producer) < 120 else 0):
            value = f"{number} ".encode() + bytes(padding)
            producer.produce(topic, value, partition=number % PARTITIONS, on_delivery=delivered)
            number += 1
        producer.poll(0)
        print(acknowledged, flush=True)
    assert producer.flush(PATIENCE_S) == 0 and not failures, failures[:3]
    print(acknowledged, flush=True)
    return number


def end_of(consumer: Consumer, partition: TopicPartition) -> int:
    """Leaders may move meanwhile, and librdkafka does not retry this question."""
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            return int(consumer.get_watermark_offsets(partition, PATIENCE_S)[1])
        except KafkaException as error:
            if error.args[0].code() != KafkaError.NOT_LEADER_FOR_PARTITION or time.monotonic() > until:
                raise
        time.sleep(0.2)


def read(settings: Json, topic: str, count: int) -> None:
    consumer = Consumer(settings | {"group.id": topic, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
    expected, until = list(range(PARTITIONS)), time.monotonic() + PATIENCE_S
    while min(expected) < count:
        assert time.monotonic() < until, f"records are missing from {expected} on, of {count}"
        for message in consumer.consume(1000, 0.2):
            if not message.error():
                number, index = int(message.value().split()[0]), message.partition()
                assert number == expected[index], f"found {number} in place of {expected[index]}"
                expected[index] += PARTITIONS
    for index in range(PARTITIONS):
        end = end_of(consumer, TopicPartition(topic, index))
        assert end == count // PARTITIONS, f"partition {index} has {end} records, of {count} in all"
    # This needs the address of the coordinator.
    consumer.commit(asynchronous=False)
    consumer.close()


if __name__ == "__main__":
    given, name = json.loads(sys.argv[1]), sys.argv[2]
    read(given, name, write(given, name, int(sys.argv[3]), int(sys.argv[4])))
