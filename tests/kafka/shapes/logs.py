"""Logs whose batches have unusual shapes."""

import json
from pathlib import Path

from confluent_kafka import Producer

from cases import WAIT_S, until
from testbed.cluster import Cluster

COMPACTED = ("--cleanup-policy", "compact", "--max-compaction-lag", "100ms", "--delete-retention", "0s")
REMOTE = (
    "--remote-storage",
    "--local-retention",
    "1ms",
    "--segment-bytes",
    "64KiB",
    "--batch-bytes-max",
    "64KiB",
)
ABORTED = "aborted"


class Logs:
    """Each value is "TOPIC WORD". `left` has the words that a reader must get from each topic."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.left: dict[str, list[str]] = {}

    def _producer(self, more: dict[str, str]) -> Producer:
        return Producer(
            {"bootstrap.servers": self._cluster.servers, "batch.num.messages": 1, "log_level": 0, **more}
        )

    def _write(self, producer: Producer, topic: str, words: str, padding: int = 0) -> None:
        """The first letter of a word is its key. `c-` deletes the key c."""
        for word in words.split():
            value = None if word.endswith("-") else f"{topic} {word}".encode()
            producer.produce(topic, value, word[0].encode() + bytes(padding))
        assert producer.flush(WAIT_S) == 0

    def prepare(self) -> None:
        self._cleaned()
        self._transactional()
        self._evicted()
        until("the cleaning", lambda: all(self._read(topic) == words for topic, words in self.left.items()))

    def append_to_all(self, word: str) -> None:
        producer = self._producer({})
        for topic, words in self.left.items():
            self._write(producer, topic, word)
            words.append(word)

    def _read(self, topic: str) -> list[str]:
        printed = self._cluster.plimsoll("consume", topic, "--from", "earliest", "--until-end")
        return [line.removeprefix(f"{topic} ") for line in printed.splitlines() if ABORTED not in line]

    def _cleaned(self) -> None:
        self._cluster.plimsoll("topic", "create", "updates", "deleted", "leaders", *COMPACTED)
        plain = self._producer({})
        self._write(plain, "leaders", "a1 b1 c1")
        self._cluster.restart_nodes()
        self._write(plain, "leaders", "c2 b2 c-")
        self._write(plain, "deleted", "a1 b1 c1 c-")
        self._write(self._producer({"enable.idempotence": "true"}), "updates", "a1 b1 b2 b3 b4 c1")
        self.left |= {"updates": ["a1", "b4", "c1"], "deleted": ["a1", "b1"], "leaders": ["a1", "b2"]}

    def _transactional(self) -> None:
        self._cluster.plimsoll("topic", "create", "transactions")
        self._cluster.plimsoll("topic", "create", "both", *COMPACTED)
        producer = self._producer({"transactional.id": "shapes"})
        producer.init_transactions(WAIT_S)
        for words in ("a1 b1", ABORTED, "b2", ABORTED, "b3", ABORTED):
            producer.begin_transaction()
            for topic in ("transactions", "both"):
                self._write(producer, topic, words)
            (producer.abort_transaction if words == ABORTED else producer.commit_transaction)(WAIT_S)
        self._write(self._producer({}), "both", "c1 c-")
        self.left |= {"transactions": ["a1", "b1", "b2", "b3"], "both": ["a1", "b3"]}

    def _evicted(self) -> None:
        def first_segments() -> set[Path]:
            return set(self._cluster.folder.glob(f"spu-1/partitions/{topic_id}-0/{0:020}.log"))

        created = self._cluster.plimsoll("topic", "create", "evicted", *REMOTE, "-o", "json")
        topic_id, producer = json.loads(created)["topic"]["id"], self._producer({})
        until("the first segment", lambda: bool(first_segments()))
        self.left["evicted"] = [f"e{number}" for number in range(12)]
        self._write(producer, "evicted", " ".join(self.left["evicted"]), padding=20_000)
        until("the eviction", lambda: not first_segments())
