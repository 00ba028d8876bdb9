"""The readers that Python starts."""

import json
import os
import sys

import confluent_kafka
import kafka


def main(client: str, servers: str, limit: str, *topics: str) -> None:
    settings = {"isolation.level": "read_committed", "max.partition.fetch.bytes": limit, "check.crcs": "true"}
    if client == "confluent-kafka":
        consumer = confluent_kafka.Consumer({"bootstrap.servers": servers, "group.id": client, **settings})
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0) for topic in topics])
        while True:
            for message in consumer.consume(100, 0.5):
                print((message.value() or b"").decode(), flush=True)
    elif client == "kafka-python":
        for record in kafka.KafkaConsumer(
            *topics,
            bootstrap_servers=servers,
            auto_offset_reset="earliest",
            isolation_level="read_committed",
            max_partition_fetch_bytes=int(limit),
        ):
            print(record.value.decode(), flush=True)
    elif client == "kcat":
        flags = [
            f"-X{name}={value}" for name, value in (settings | {"auto.offset.reset": "earliest"}).items()
        ]
        os.execvp("kcat", ["kcat", "-u", "-b", servers, *flags, "-G", f"kcat-{limit}", *topics])
    else:
        command = [os.environ["KAFKA_CLIENT_RUST"], servers]
        reading, writing = os.pipe()
        os.write(
            writing, json.dumps({"do": "print", "topics": topics, "settings": settings}).encode() + b"\n"
        )
        os.dup2(reading, 0)
        os.execv(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
