"""An idempotent producer that tells about every record, for the chaos tests.

Usage: writer.py LIBRARY SERVERS TOPIC PARTITIONS PRODUCER RECORDS_PER_S RECORD_BYTES

PLIMSOLL_CA, PLIMSOLL_CERT and PLIMSOLL_KEY name the files for an encrypted cluster.

It writes until standard input ends. A line on standard output is one of

    sent PARTITION NUMBER             before the library gets the record
    acked PARTITION NUMBER OFFSET
    failed PARTITION NUMBER REASON    the record may have been written all the same
"""

import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, Protocol

# More records than that are not on their way at once.
UNANSWERED_MAX = 20_000
TICK_S = 0.01

Done = Callable[[int | None, str], None]


class Library(Protocol):
    """A client library as a producer."""

    def send(self, partition: int, value: bytes, done: Done) -> None:
        """Hands a record over. `done` gets its offset, or None and the reason."""

    def tick(self) -> None:
        """Takes in answers."""

    def close(self) -> None:
        """Waits for all answers."""


def certificates() -> list[str]:
    """The files of the authority, the certificate and the key. Empty if the cluster is not encrypted."""
    files = [os.environ.get(name, "") for name in ("PLIMSOLL_CA", "PLIMSOLL_CERT", "PLIMSOLL_KEY")]
    return files if all(files) else []


class Librdkafka:
    """librdkafka, through confluent-kafka."""

    def __init__(self, servers: str, topic: str) -> None:
        from confluent_kafka import Producer

        self.topic = topic
        settings = {"bootstrap.servers": servers, "enable.idempotence": True, "linger.ms": 5}
        # A failed chaos run keeps standard error.
        settings["debug"] = "broker,eos,metadata,topic"
        if files := certificates():
            names = ("ssl.ca.location", "ssl.certificate.location", "ssl.key.location")
            settings |= {"security.protocol": "SSL", **dict(zip(names, files, strict=True))}
        self.producer = Producer(settings)

    def send(self, partition: int, value: bytes, done: Done) -> None:
        def answered(error: Any, message: Any) -> None:  # noqa: ANN401 (the library has no types)
            done(None if error else message.offset(), str(error))

        self.producer.produce(self.topic, value, partition=partition, on_delivery=answered)

    def tick(self) -> None:
        self.producer.poll(0)

    def close(self) -> None:
        self.producer.flush()


class KafkaPython:
    """kafka-python."""

    def __init__(self, servers: str, topic: str) -> None:
        from kafka import KafkaProducer

        self.topic = topic
        settings: dict[str, Any] = {}
        if files := certificates():
            names = ("ssl_cafile", "ssl_certfile", "ssl_keyfile")
            settings = {"security_protocol": "SSL", **dict(zip(names, files, strict=True))}
        self.producer = KafkaProducer(
            bootstrap_servers=servers, enable_idempotence=True, linger_ms=5, **settings
        )

    def send(self, partition: int, value: bytes, done: Done) -> None:
        sent = self.producer.send(self.topic, value, partition=partition)
        sent.add_callback(lambda written: done(written.offset, ""))
        sent.add_errback(lambda error: done(None, repr(error)))

    def tick(self) -> None:
        pass

    def close(self) -> None:
        self.producer.close()


class Told:
    """Lines in the order of the events, from all threads."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.unanswered = 0

    def sent(self, partition: int, number: int) -> None:
        with self.lock:
            self.unanswered += 1
            sys.stdout.write(f"sent {partition} {number}\n")

    def answered(self, partition: int, number: int, offset: int | None, why: str) -> None:
        with self.lock:
            self.unanswered -= 1
            if offset is None:
                sys.stdout.write(f"failed {partition} {number} {' '.join(why.split())}\n")
            else:
                sys.stdout.write(f"acked {partition} {number} {offset}\n")

    def flush(self) -> None:
        with self.lock:
            sys.stdout.flush()


def value_of(producer: int, number: int, size: int) -> bytes:
    """A record that no other producer and no other number makes, the same as in `chaos/src/workload.rs`."""
    begin = f'{{"producer":{producer},"n":{number},"pad":"'
    return f'{begin}{"." * (size - len(begin) - 2)}"}}'.encode()


def write(library: Library, partitions: list[int], producer: int, rate: int, size: int) -> None:
    ended = threading.Event()

    def wait_for_the_end() -> None:
        sys.stdin.read()
        ended.set()

    threading.Thread(target=wait_for_the_end, daemon=True).start()
    told = Told()
    number, due, last = 0, 0.0, time.monotonic()
    while not ended.is_set():
        time.sleep(TICK_S)
        now = time.monotonic()
        # After a wait, the producer does not send all missed records in one burst.
        due, last = min(due + rate * (now - last), rate * 0.2 + 1), now
        while due >= 1 and told.unanswered < UNANSWERED_MAX:
            due -= 1
            partition = partitions[number % len(partitions)]
            told.sent(partition, number)

            def done(offset: int | None, why: str, partition: int = partition, number: int = number) -> None:
                told.answered(partition, number, offset, why)

            library.send(partition, value_of(producer, number, size), done)
            number += 1
        library.tick()
        told.flush()
    library.close()
    told.flush()


if __name__ == "__main__":
    name, servers, topic, partitions, *numbers = sys.argv[1:]
    library = Librdkafka(servers, topic) if name == "librdkafka" else KafkaPython(servers, topic)
    write(library, [int(index) for index in partitions.split(",")], *map(int, numbers))
