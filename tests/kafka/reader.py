"""Reads a partition from its start with librdkafka, for the chaos tests.

Usage: reader.py SERVERS TOPIC RECORDS

PLIMSOLL_CA, PLIMSOLL_CERT and PLIMSOLL_KEY name the files for an encrypted cluster.

Each value of partition 0 must begin with its offset, as 8 bytes. The status is 0 only if all RECORDS arrive
in order.
"""

import os
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

SILENCE_MAX_S = 30


def read(servers: str, topic: str, records: int) -> None:
    settings = {
        "bootstrap.servers": servers,
        "group.id": "reader",
        "enable.auto.commit": False,
        "auto.offset.reset": "error",
        "check.crcs": True,
        "fetch.queue.backoff.ms": 10,
    }
    files = [os.environ.get(name, "") for name in ("PLIMSOLL_CA", "PLIMSOLL_CERT", "PLIMSOLL_KEY")]
    if all(files):
        names = ("ssl.ca.location", "ssl.certificate.location", "ssl.key.location")
        settings |= {"security.protocol": "SSL", **dict(zip(names, files, strict=True))}
    consumer = Consumer(settings)
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    for offset in range(records):
        message = consumer.poll(SILENCE_MAX_S)
        if message is None or message.error():
            sys.exit(f"offset {offset}: {message.error() if message else 'nothing arrives'}")
        if message.offset() != offset or (message.value() or b"")[:8] != offset.to_bytes(8, "big"):
            sys.exit(f"offset {offset}: another record arrives, with the offset {message.offset()}")
    consumer.close()


if __name__ == "__main__":
    read(sys.argv[1], sys.argv[2], int(sys.argv[3]))
