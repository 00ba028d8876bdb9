"""A real schema registry, Apicurio, behind TLS and a password, and records from Confluent's serializers."""

import base64
import contextlib
import datetime
import decimal
import http.client
import http.server
import json
import ssl
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

from browser import until
from testbed.ports import free_ports

VERSION = "2.3.1.Final"
API = "/apis/ccompat/v6"
PASSWORD = "password-of-the-registry"
SHOP = """
name: "shop.proto" syntax: "proto3" dependency: "google/protobuf/timestamp.proto"
message_type { name: "First" field { name: "note" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }
message_type { name: "Second" nested_type { name: "Inner" field {
  name: "at" number: 1 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" } } }
"""


def get(port: int, path: str) -> tuple[int, bytes]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        try:
            connection.request("GET", path)
        except ConnectionRefusedError:
            return 502, b""
        answer = connection.getresponse()
        return answer.status, answer.read()


@contextlib.contextmanager
def running(binary: Path, folder: Path) -> Iterator[tuple[str, list[str]]]:
    """Yields the plain URL, and the flags with which `plimsoll` reaches the secured one."""
    name, [port] = f"apicurio-registry-app-{VERSION}", free_ports(1)
    artifact = f"-Dartifact=io.apicurio:apicurio-registry-app:{VERSION}:tar.gz:all"
    subprocess.run(
        ["mvn", "-q", "-B", "dependency:copy", "-DoutputDirectory=.", artifact], cwd=folder, check=True
    )
    subprocess.run(["tar", "xzf", f"{name}-all.tar.gz"], cwd=folder, check=True)
    java = ["java", "-Xmx256m", "-Dquarkus.http.host=127.0.0.1", f"-Dquarkus.http.port={port}"]
    with contextlib.ExitStack() as ends:
        log = ends.enter_context((folder / "registry.log").open("w"))
        process = subprocess.Popen([*java, "-jar", f"{name}-runner.jar"], cwd=folder, stdout=log, stderr=log)
        ends.enter_context(process)
        ends.callback(process.kill)
        until("the registry", lambda: get(port, f"{API}/subjects")[0] == 200)
        yield f"http://127.0.0.1:{port}{API}", secured(binary, folder, port, ends)


def secured(binary: Path, folder: Path, port: int, ends: contextlib.ExitStack) -> list[str]:
    login = "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode()

    class Proxy(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status, body = get(port, self.path) if self.headers["Authorization"] == login else (401, b"")
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            pass

    certs, password = folder / "registry-certs", folder / "registry-password"
    password.write_text(PASSWORD)
    for args in (["init"], ["server", "servers"]):
        subprocess.run([binary, "certs", *args, "--dir", certs], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certs / "servers.pem", certs / "servers-key.pem")
    server = ends.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy))
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    ends.callback(server.shutdown)
    return [
        f"--schema-registry=https://127.0.0.1:{server.server_port}{API}",
        "--schema-registry-user=ann",
        f"--schema-registry-password-file={password}",
        f"--schema-registry-ca={certs / 'ca.pem'}",
    ]


def record(name: str, /, **fields: object) -> str:
    return json.dumps(
        {"type": "record", "name": name, "fields": [{"name": key, "type": it} for key, it in fields.items()]}
    )


def serialized(url: str, note: str) -> list[tuple[bytes, object]]:
    """Data in all three formats, each with the JSON that it stands for."""
    client, at = SchemaRegistryClient({"url": url}), datetime.datetime(2020, 1, 2, tzinfo=datetime.UTC)
    client.register_schema("buyer", Schema(record("Buyer", name="string"), "AVRO"))
    price = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    order = record("Order", id="long", note=["null", "string"], price=price, buyer="Buyer")
    avro = AvroSerializer(client, Schema(order, "AVRO", [SchemaReference("Buyer", "buyer", 1)]))
    plain = {"id": 2**63 - 1, "note": note, "buyer": {"name": "Ann"}}

    pool = descriptor_pool.Default()
    pool.Add(text_format.Parse(SHOP, descriptor_pb2.FileDescriptorProto()))
    first, inner = (
        message_factory.GetMessageClass(pool.FindMessageTypeByName(it)) for it in ("First", "Second.Inner")
    )
    timestamp = timestamp_pb2.Timestamp(seconds=int(at.timestamp()))
    json_schema = {"$schema": "http://json-schema.org/draft-07/schema#", "title": "Note", "type": "object"}
    cases = [
        (avro, plain | {"price": decimal.Decimal("-12.05")}, plain | {"price": "-12.05"}),
        (AvroSerializer(client, '"string"'), note, note),
        (ProtobufSerializer(first, client), first(note=note), {"note": note}),
        (ProtobufSerializer(inner, client), inner(at=timestamp), {"at": "2020-01-02T00:00:00Z"}),
        (JSONSerializer(json.dumps(json_schema), client), {"note": note}, {"note": note}),
    ]
    return [
        (serialize(value, SerializationContext(f"t{number}", MessageField.VALUE)), shown)
        for number, (serialize, value, shown) in enumerate(cases)
    ]
