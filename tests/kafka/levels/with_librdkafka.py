"""A writer or a reader, as clients.py describes them.

Arguments: write SERVERS TOPIC [SETTING=VALUE...], or read SERVERS TOPIC GROUP.
"""

import sys
import threading

from confluent_kafka import Consumer, KafkaError, Message, Producer


def tell(line: str) -> None:
    print(line + "\n", end="", flush=True)


def write(servers: str, topic: str, *settings: str) -> None:
    def delivered(error: KafkaError | None, record: Message) -> None:
        tell(f"error {error}" if error else f"acknowledged {int(record.key())}")

    def poll() -> None:
        while not ends.is_set():
            producer.poll(0.1)

    # Only the debug log shows the errors after which librdkafka retries.
    defaults = {"bootstrap.servers": servers, "debug": "msg"}
    producer = Producer(defaults | dict(setting.split("=") for setting in settings))
    ends = threading.Event()
    poller = threading.Thread(target=poll, daemon=True)
    poller.start()
    for line in sys.stdin:
        key, value = line.rstrip().split(":")
        producer.produce(topic, value, key, on_delivery=delivered)
    ends.set()
    poller.join()
    producer.flush()


def read(servers: str, topic: str, group: str) -> None:
    consumer = Consumer({"bootstrap.servers": servers, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        record = consumer.poll()
        if record.error():
            tell(f"error {record.error()}")
        else:
            tell(f"read {int(record.key())} {record.partition()} {record.offset()}")


if __name__ == "__main__":
    if sys.argv[1] == "write":
        write(*sys.argv[2:])
    else:
        read(*sys.argv[2:])
