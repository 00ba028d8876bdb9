"""Ports that no other test gets while this process lives, as in `host/src/process/ports.rs`."""

import os
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

BLOCK_PORTS = 64
PORT_COUNT = 20_000
SYSTEM_END = 1024


def blocks() -> range:
    """The blocks below the ports that the kernel gives to outgoing connections, if there are any."""
    end = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    if end <= SYSTEM_END:
        return range(SYSTEM_END // BLOCK_PORTS, 65_536 // BLOCK_PORTS)
    return range(max(end - PORT_COUNT, SYSTEM_END) // BLOCK_PORTS + 1, end // BLOCK_PORTS)


def binds(endpoint: socket.socket, address: str | tuple[str, int]) -> bool:
    try:
        endpoint.bind(address)
    except OSError:
        return False
    return True


def leased_ports() -> Iterator[int]:
    leases = []
    numbers = blocks()
    for offset in range(len(numbers)):
        block = numbers[(os.getpid() + offset) % len(numbers)]
        lease = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        if not binds(lease, f"\0plimsoll-test-ports-{block}"):
            lease.close()
            continue
        leases.append(lease)
        for port in range(block * BLOCK_PORTS, (block + 1) * BLOCK_PORTS):
            with socket.socket() as listener:
                is_free = binds(listener, ("127.0.0.1", port))
            if is_free:
                yield port
    raise OSError("no port is free")


_PORTS = leased_ports()
_TURN = threading.Lock()


def free_ports(count: int) -> list[int]:
    with _TURN:
        return [next(_PORTS) for _ in range(count)]
