"""Single requests of Kafka's protocol at a chosen version. The codec is that of kafka-python."""

import socket
import struct
from typing import Any

from kafka.protocol import admin, consumer, metadata, producer, sasl
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from . import schemas

Fields = dict[str, Any]

ANSWER_MAX_S = 30
# Records of the probes have this time, so that answers do not depend on the day.
TIME_MS = 1_700_000_000_000


def message_class(name: str) -> Any:  # noqa: ANN401
    return next(
        getattr(module, name)
        for module in (schemas, admin, consumer, metadata, producer, sasl)
        if hasattr(module, name)
    )


def build(kind: Any, fields: Fields) -> Any:  # noqa: ANN401
    """Makes a message of nested dictionaries."""
    values = {}
    for name, value in fields.items():
        field = kind._struct.fields[name]
        nested = field.is_struct_array() and value is not None
        if field.is_struct() and value is not None:
            values[name] = build(field.data_class, value)
            continue
        values[name] = [build(field.data_class, one) for one in value] if nested else value
    return kind(**values)


def plain(message: Any, version: int) -> Fields:  # noqa: ANN401
    """Returns the fields that this version has, as nested dictionaries."""
    fields: Fields = {}
    for name, field in message._struct.fields.items():
        if not field.for_version_q(version):
            continue
        value = getattr(message, name)
        if value is not None and field.is_struct_array():
            value = [plain(one, version) for one in value]
        elif value is not None and field.is_struct():
            value = plain(value, version)
        fields[name] = bytes(value) if isinstance(value, memoryview) else value
    return fields


class Connection:
    """A connection to one node."""

    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=ANSWER_MAX_S)
        self.file = self.socket.makefile("rb")

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def send(self, api: str, version: int, fields: Fields) -> None:
        request = build(message_class(f"{api}Request"), fields)
        request.API_VERSION = version
        request.with_header(client_id="oracle")
        self.socket.sendall(request.encode(header=True, framed=True))

    def receive(self, api: str, version: int) -> Fields:
        length = self.file.read(4)
        if len(length) < 4:
            raise ConnectionError(f"{api} v{version} closed the connection")
        answer = self.file.read(struct.unpack(">i", length)[0])
        if api == "ApiVersions" and version > 0:
            # The codec takes every error for an answer of version 0.
            return {"error_code": struct.unpack_from(">h", answer, 4)[0]}
        return plain(message_class(f"{api}Response").decode(answer, version=version, header=True), version)

    def ask(self, api: str, version: int, fields: Fields) -> Fields:
        self.send(api, version, fields)
        return self.receive(api, version)


def batch(
    values: list[bytes],
    *,
    producer_id: int = -1,
    epoch: int = -1,
    sequence: int = -1,
    time_ms: int = TIME_MS,
    transactional: bool = False,
) -> bytes:
    """Makes a record batch. Each record is one millisecond later than the one before."""
    builder = DefaultRecordBatchBuilder(2, 0, transactional, producer_id, epoch, sequence, 1 << 30)
    for offset, value in enumerate(values):
        builder.append(offset, time_ms + offset, None, value, [])
    return bytes(builder.build())


def offsets_in(records: bytes | None) -> list[int]:
    """Returns the offsets of the records in whole batches. Clients ignore an incomplete batch at the end."""
    batches, offsets = MemoryRecords(records or b""), []
    while batches.has_next():
        offsets += [record.offset for record in batches.next_batch()]
    return offsets
