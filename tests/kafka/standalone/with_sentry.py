"""A program with Sentry's packages. It runs in a Python of its own, because they need an older protobuf.

with_sentry.py topics                                  prints the settings of all topics as JSON
with_sentry.py read ADDRESS GROUP TOPIC                prints the key and the size of each record
with_sentry.py forward ADDRESS GROUP TOPIC TARGET      writes each record to another topic
"""

import json
import sys
from types import SimpleNamespace
from typing import Any

import sentry_kafka_schemas
from arroyo.backends.kafka import KafkaConsumer, KafkaProducer, build_kafka_consumer_configuration
from arroyo.processing import StreamProcessor
from arroyo.processing.strategies import CommitOffsets, Produce, RunTask
from arroyo.types import Topic


def print_topics() -> None:
    names = sentry_kafka_schemas.list_topics()
    print(json.dumps({name: sentry_kafka_schemas.get_topic(name)["topic_creation_config"] for name in names}))


def print_record(message: Any) -> None:  # noqa: ANN401
    print(message.payload.key.decode(), len(message.payload.value), flush=True)


def consume(address: str, group: str, topic: str, target: str | None = None) -> None:
    server = {"bootstrap.servers": address}
    # Self-hosted Sentry allows this much time between two polls.
    times = {"max.poll.interval.ms": 30_000, "session.timeout.ms": 30_000, "auto.commit.interval.ms": 1000}
    settings = build_kafka_consumer_configuration(server, group, "earliest", override_params=times)

    def steps(commit: object, _partitions: object) -> object:
        if target:
            return Produce(KafkaProducer(server), Topic(target), CommitOffsets(commit))
        return RunTask(print_record, CommitOffsets(commit))

    factory = SimpleNamespace(create_with_partitions=steps, shutdown=lambda: None)
    StreamProcessor(KafkaConsumer(settings), Topic(topic), factory).run()


if __name__ == "__main__":
    if sys.argv[1] == "topics":
        print_topics()
    else:
        consume(*sys.argv[2:])
