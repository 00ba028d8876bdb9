"""A small Plimsoll client in Python: it creates a topic, produces, consumes, and waits while a disk is full.

It needs grpcio and the stubs that grpcio-tools makes. From the root of the repository:

    python3 -m venv venv && venv/bin/pip install -r client/examples/python/requirements.txt
    mkdir -p gen && venv/bin/python -m grpc_tools.protoc -I proto/proto --python_out=gen --grpc_python_out=gen \
        proto/proto/plimsoll/v1/*.proto
    PYTHONPATH=gen venv/bin/python client/examples/python/client.py 127.0.0.1:7001 create flights
    seq 1 1000 | PYTHONPATH=gen venv/bin/python client/examples/python/client.py 127.0.0.1:7001 produce flights
    PYTHONPATH=gen venv/bin/python client/examples/python/client.py 127.0.0.1:7001 consume flights

docs/contributing/writing-a-client.md explains the protocol. This client sends one batch at a time. An application should keep
several batches in flight, and write to partitions in parallel.
"""

import queue
import struct
import sys
import time

import grpc
from plimsoll.v1 import (
    admin_pb2,
    admin_pb2_grpc,
    common_pb2,
    metadata_pb2,
    metadata_pb2_grpc,
    spu_pb2,
    spu_pb2_grpc,
)

# Batches arrive whole, and a topic may allow 64 MiB. By default gRPC accepts only 4 MiB.
OPTIONS = [("grpc.max_receive_message_length", 72 << 20), ("grpc.max_send_message_length", 72 << 20)]
DEADLINE = 120


class Cluster:
    """The controllers, and what they say of topics and storage nodes."""

    def __init__(self, controllers):
        self.controllers = [grpc.insecure_channel(address, OPTIONS) for address in controllers]
        self.nodes = {}

    def admin(self, method, request):
        """Only the leading controller changes anything: the others answer UNAVAILABLE."""
        end = time.monotonic() + DEADLINE
        while True:
            for channel in self.controllers:
                try:
                    return getattr(admin_pb2_grpc.AdminStub(channel), method)(request, timeout=15)
                except grpc.RpcError as error:
                    passes = error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
                    if not passes or time.monotonic() > end:
                        raise
            time.sleep(0.2)

    def topic(self, name):
        """The topic as it is now: its id, and who leads each partition."""
        for channel in self.controllers:
            try:
                watch = metadata_pb2_grpc.MetadataStub(channel).Watch(
                    metadata_pb2.WatchRequest(in_parts=True), timeout=10)
                # The first update has everything. It comes in parts, so that it stays small in a large cluster; this
                # client wants one topic and the nodes. Another one would go on reading: what changes comes as it happens.
                found = None
                for part in watch:
                    self.addresses = {**getattr(self, "addresses", {}), **{spu.spu_id: spu.address for spu in part.spus}}
                    for topic in part.topics:
                        if topic.name == name and found is None:
                            found = topic
                        elif topic.name == name:
                            found.partitions.extend(topic.partitions)
                    if not part.more:
                        break
                watch.cancel()
            except grpc.RpcError:
                continue
            if found is None:
                raise SystemExit(f"topic '{name}' does not exist")
            return found
        raise SystemExit("no controller answers")

    def leader(self, partition):
        """The storage node that leads a partition, or None while nobody does."""
        address = self.addresses.get(partition.leader)
        if address and address not in self.nodes:
            self.nodes[address] = spu_pb2_grpc.SpuStub(grpc.insecure_channel(address, OPTIONS))
        return self.nodes.get(address)


class Producer:
    """Writes to one partition, each record exactly once.

    Idempotence, step by step:
    1. InitProducer gives an id and an epoch that nobody else has.
    2. The first batch of a partition has sequence 0, the next one that plus the number of records before it.
    3. A batch without an answer, or with an error that passes, is sent again as it is: same bytes, same sequence. The
       leader knows the last five batches of each producer and acknowledges one that it has, as a duplicate.
    """

    def __init__(self, cluster, topic, index):
        self.cluster, self.topic, self.index = cluster, topic, index
        identity = cluster.admin("InitProducer", admin_pb2.InitProducerRequest())
        self.identity = (identity.producer_id, identity.producer_epoch)
        self.sequence = 0

    def send(self, values):
        """Returns the offset of the first value when every in-sync copy has all of them."""
        batch = encode(values, *self.identity, self.sequence)
        end = time.monotonic() + DEADLINE
        while True:
            topic = self.cluster.topic(self.topic)
            partition = next(each for each in topic.partitions if each.index == self.index)
            wait = self.attempt(topic, partition, batch)
            if isinstance(wait, spu_pb2.ProduceAck):
                self.sequence += len(values)
                return wait.base_offset
            if time.monotonic() > end:
                raise SystemExit(f"partition {self.index}: not acknowledged within {DEADLINE} s")
            time.sleep(wait)

    def attempt(self, topic, partition, batch):
        """The acknowledgement, or how many seconds to wait before the next attempt."""
        node = self.cluster.leader(partition)
        if node is None:
            return 0.2
        request = spu_pb2.ProduceRequest(
            request_id=1, topic_id=topic.topic_id, partition=self.index, leader_epoch=partition.leader_epoch,
            acks=spu_pb2.ACKS_ALL, timeout_ms=10_000, batch=batch)
        try:
            answer = next(node.Produce(iter([request]), timeout=15))
        except (grpc.RpcError, StopIteration):
            return 0.2
        if answer.HasField("ack"):
            return answer.ack
        error = answer.error
        reason = common_pb2.Reason.Name(error.reason).removeprefix("REASON_")
        if reason == "DISK_FULL":
            # Nothing was written. The error says which disk; the controllers move the partition to a node with room, which
            # the metadata show. Where there is none, writing goes on when there is room again.
            disk = error.disk
            print(f"DISK_FULL: {disk.path} of spu {disk.spu_id} has {disk.free_bytes} bytes free; waiting",
                  file=sys.stderr, flush=True)
            return min(error.retry_after_ms / 1000, 1.0)
        if reason in ("RECORD_TOO_LARGE", "CORRUPT_BATCH", "INVALID_ARGUMENT", "PRODUCER_FENCED", "UNKNOWN_PRODUCER"):
            raise SystemExit(f"{reason}: {error.message}")
        return max(error.retry_after_ms / 1000, 0.2)


def consume(cluster, name, index, start=0):
    """Yields (offset, timestamp in ms, value) of a partition from `start` to its present end."""
    topic = cluster.topic(name)
    partition = next(each for each in topic.partitions if each.index == index)
    node = cluster.leader(partition)
    ends = node.ListOffsets(spu_pb2.ListOffsetsRequest(topic_id=topic.topic_id, partition=index), timeout=10)
    position = max(start, ends.log_start)
    if position >= ends.high_watermark:
        return
    requests = queue.SimpleQueue()
    # Credit: bytes that the node may send before they are given back. So a slow reader is never flooded.
    requests.put(spu_pb2.FetchRequest(open=spu_pb2.FetchOpen(
        topic_id=topic.topic_id, partition=index, leader_epoch=partition.leader_epoch,
        start_at=spu_pb2.START_AT_OFFSET, offset=position, credit_bytes=1 << 20)))
    answers = node.Fetch(iter(requests.get, None))
    for answer in answers:
        if answer.HasField("error"):
            raise SystemExit(f"{common_pb2.Reason.Name(answer.error.reason)}: {answer.error.message}")
        for offset, timestamp, value in decode(answer.batches.batches):
            # Batches come whole: the first one may begin before the offset that was asked for.
            if position <= offset < ends.high_watermark:
                position = offset + 1
                yield offset, timestamp, value
        if position >= ends.high_watermark:
            break
        if answer.batches.batches:
            requests.put(spu_pb2.FetchRequest(credit_bytes=len(answer.batches.batches)))
    requests.put(None)
    answers.cancel()


# Record batches: version 2 of Apache Kafka, big-endian, with numbers of variable length in the records.

CRC32C = []
for byte in range(256):
    for _ in range(8):
        byte = byte >> 1 ^ (0x82F63B78 if byte & 1 else 0)
    CRC32C.append(byte)


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ CRC32C[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def varint(number):
    number = number << 1 if number >= 0 else ~(number << 1)
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*out, number])


def encode(values, producer_id, producer_epoch, sequence):
    """Records without keys and headers, all of now."""
    now = time.time_ns() // 1_000_000
    records = b""
    for index, value in enumerate(values):
        record = b"\0" + varint(0) + varint(index) + varint(-1) + varint(len(value)) + value + varint(0)
        records += varint(len(record)) + record
    # Attributes, last offset delta, first and greatest timestamp, producer, count.
    checked = struct.pack(">hiqqqhii", 0, len(values) - 1, now, now, producer_id, producer_epoch, sequence, len(values))
    checked += records
    return struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, crc32c(checked)) + checked


def decode(data):
    """Yields (offset, timestamp in ms, value) of whole batches, one behind the other."""
    at = 0

    def number():
        nonlocal at
        shift = result = 0
        while True:
            byte = data[at]
            at += 1
            result |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return result >> 1 ^ -(result & 1)

    def part():
        nonlocal at
        length = number()
        if length < 0:
            return None
        at += length
        return data[at - length:at]

    while at < len(data):
        base, _, _, _, _, attributes, _, first = struct.unpack_from(">qiibIhiq", data, at)
        if attributes & 7:
            raise SystemExit("the batch is compressed, which this example can't read")
        (count,) = struct.unpack_from(">i", data, at + 57)
        at += 61
        for _ in range(count):
            number()  # its length
            at += 1  # its attributes
            timestamp, offset = first + number(), base + number()
            _key, value = part(), part()
            for _ in range(2 * number()):
                part()  # names and values of headers
            yield offset, timestamp, value


def main(controllers, verb, name):
    cluster = Cluster(controllers.split(","))
    if verb == "create":
        request = admin_pb2.CreateTopicRequest(name=name, config=common_pb2.TopicConfig(partitions=1))
        try:
            cluster.admin("CreateTopic", request)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.ALREADY_EXISTS:
                raise SystemExit(f"{error.code().name}: {error.details()}") from error
    elif verb == "produce":
        producer, lines = Producer(cluster, name, 0), [line.rstrip(b"\n") for line in sys.stdin.buffer]
        for at in range(0, len(lines), 500):
            producer.send(lines[at:at + 500])
        print(f"{len(lines)} acknowledged")
    elif verb == "consume":
        for offset, timestamp, value in consume(cluster, name, 0):
            print(offset, timestamp, value.decode())
    else:
        raise SystemExit(__doc__)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        raise SystemExit(__doc__)
    main(*sys.argv[1:])
