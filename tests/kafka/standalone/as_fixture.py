"""The ways of docs/start/in-tests.md."""

import contextlib
import json
import re
import select
import socket
import socketserver
import subprocess
import sys
import threading
import urllib.request

from confluent_kafka.admin import AdminClient

from testbed.ports import free_ports

from .laptop import PATIENCE_S, ROOT, Laptop, Server, until, write_with_kafka

IMAGE = ROOT / "deploy/container"


def example(language: str) -> str:
    page = (ROOT / "docs/start/in-tests.md").read_text()
    return page.split(f"```{language}\n")[1].split("```")[0]


def page_at(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=PATIENCE_S) as answer:
        return str(answer.read().decode())


def forward(laptop: Laptop, outside: int, inside: int) -> None:
    """Publishes a port under another number."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", inside)) as inner:
                other = {self.request: inner, inner: self.request}
                while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[source].sendall(data)

    relay = laptop.ends.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", outside), Relay))
    relay.daemon_threads = True
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    laptop.ends.callback(relay.shutdown)


def start_image(laptop: Laptop, inside: list[int], environment: dict[str, str]) -> Server:
    """The image's own settings, but with its listeners on loopback."""
    keys = ("LISTEN", "SPU_LISTEN", "KAFKA_LISTEN")
    listens = {f"PLIMSOLL_{key}": f"127.0.0.1:{port}" for key, port in zip(keys, inside, strict=True)}
    flags = ["--config", str(IMAGE / "standalone.toml"), "--data-dir=data", "--http-listen=127.0.0.1:0"]
    return laptop.start(*flags, "--free-ports", environment=listens | environment)


def is_healthy(laptop: Laptop, controller: int) -> bool:
    [check] = re.findall(r"^HEALTHCHECK .* CMD (.*)", (IMAGE / "Containerfile").read_text(), re.MULTILINE)
    line = " ".join(json.loads(check)[1:])
    return laptop.type(f"{line} --controller 127.0.0.1:{controller}", code=None).returncode == 0


def the_fixture_of_the_page_passes(laptop: Laptop) -> None:
    (laptop.home / "test_orders.py").write_text(example("python"))
    pytest = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--basetemp=tmp"]
    done = subprocess.run(
        pytest,
        cwd=laptop.home,
        env=laptop.environment,
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE_S,
    )
    assert done.returncode == 0 and "1 passed" in done.stdout, done.stdout


def servers_with_free_ports_run_side_by_side_and_start_again(laptop: Laptop) -> None:
    flags = ["--free-ports", "--create-topic", "t:2", "--create-topic", "u"]
    servers = [laptop.start(*flags, "--data-dir", f"data-{number}") for number in range(3)]
    for number, server in enumerate(servers):
        server.ready()
        write_with_kafka(server.at["kafka"], "t", b"%d" % number)
        assert page_at(f"{server.at['http']}/readyz") == "ready\n"
        assert "Plimsoll" in page_at(server.at["console"])
    for number, server in enumerate(servers):
        assert laptop.type("consume t --until-end", server).stdout == f"{number}\n"
        assert not server.logged("WARN")

    servers[0].process.kill()
    again = laptop.serve("data-0", "--create-topic", "t:5")
    write_with_kafka(again.at["kafka"], "u", b"new")
    assert laptop.partitions(again) == {"t": 2, "u": 1}
    assert laptop.type("consume t --until-end", again).stdout == "0\n"


def a_taken_port_names_its_flag(laptop: Laptop) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        flags = ["--listen", "--spu-listen", "--kafka-listen", "--http-listen"]
        servers = [laptop.start("--free-ports", f"--data-dir=data{flag}", flag, address) for flag in flags]
        for flag, server in zip(flags, servers, strict=True):
            assert server.process.wait(PATIENCE_S) == 6, server.log.read_text()
            [message] = server.logged("plimsoll: ")
            assert address in message and f"another {flag};" in message and "--free-ports" in message, message


def the_steps_of_testcontainers_work_behind_other_ports(laptop: Laptop) -> None:
    inside, outside = free_ports(3), free_ports(3)
    file = laptop.home / "addresses.toml"
    environment = {"PLIMSOLL_AWAIT_CONFIG": str(file), "PLIMSOLL_CREATE_TOPIC": "orders:3"}
    server = start_image(laptop, inside, environment)
    until("the server waits", lambda: server.logged("waits for its settings"))
    file.touch()
    assert not is_healthy(laptop, inside[0]) and not server.has_greeted()
    keys = ("advertise", "spu_advertise", "kafka_advertise")
    file.write_text("\n".join(f'{key} = "127.0.0.1:{port}"' for key, port in zip(keys, outside, strict=True)))

    # As in a container, nothing listens at the advertised addresses.
    server.ready()
    until("the health check passes", lambda: is_healthy(laptop, inside[0]))
    assert server.at["kafka"] == f"127.0.0.1:{outside[2]}"

    for published, port in zip(outside, inside, strict=True):
        forward(laptop, published, port)
    admin = AdminClient({"bootstrap.servers": server.at["kafka"]})
    metadata = admin.list_topics("orders", timeout=PATIENCE_S)
    assert (metadata.brokers[1].port, len(metadata.topics["orders"].partitions)) == (outside[2], 3)
    write_with_kafka(server.at["kafka"], "orders", b"tea")
    assert laptop.type("consume orders --until-end --group g", server).stdout == "tea\n"


def the_settings_of_the_compose_file_start_a_healthy_server(laptop: Laptop) -> None:
    environment = dict(re.findall(r'(PLIMSOLL_\w+): "(.*)"', example("yaml")))
    listener = environment["PLIMSOLL_KAFKA_LISTENER"]
    environment["PLIMSOLL_KAFKA_LISTENER"] = listener.replace("0.0.0.0:9094", "127.0.0.1:0")
    inside = free_ports(3)
    server = start_image(laptop, inside, environment).ready()
    assert (server.at["kafka"], server.at["kafka_listeners"]) == (
        "plimsoll:9092",
        {"host": "localhost:19092"},
    )
    assert not server.logged("WARN"), server.log.read_text()


CASES = [
    the_fixture_of_the_page_passes,
    servers_with_free_ports_run_side_by_side_and_start_again,
    a_taken_port_names_its_flag,
    the_steps_of_testcontainers_work_behind_other_ports,
    the_settings_of_the_compose_file_start_a_healthy_server,
]
