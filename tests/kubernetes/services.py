"""Stands in for the name server of a cluster, for kube-proxy and for load balancers.

It follows the Services and the EndpointSlices that the control plane makes.
"""

import contextlib
import itertools
import socket
import struct
import threading
import time
from collections.abc import Callable

from control_plane import ControlPlane
from machine import Json
from network import NAME_SERVER, OUTSIDE, Network

DOMAIN = ".svc.cluster.local"
HOSTNAME = "external-dns.alpha.kubernetes.io/hostname"


def _background(work: Callable[[], None]) -> None:
    threading.Thread(target=work, daemon=True).start()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Services:
    def __init__(self, plane: ControlPlane) -> None:
        # While this is true, the name server answers nothing.
        self.is_silent = False
        self._services = plane.watch("/api/v1/services")
        self._slices = plane.watch("/apis/discovery.k8s.io/v1/endpointslices")
        self._public: dict[str, str] = {}
        self._balancers = (f"192.0.2.{number}" for number in itertools.count(100))
        self._forwarded: dict[tuple[str, int], Json] = {}
        _background(self._answer_names)
        _background(self._open_ports)

    def _ready(self, namespace: str, service: str) -> list[Json]:
        return [
            endpoint
            for one in list(self._slices.values())
            if one["metadata"]["namespace"] == namespace
            and one["metadata"]["labels"]["kubernetes.io/service-name"] == service
            for endpoint in one["endpoints"] or []
            if endpoint["conditions"]["ready"]
        ]

    def resolve(self, name: str) -> list[str]:
        """The name of a Service leads straight to its ready pods."""
        if not name.endswith(DOMAIN):
            return [self._public[name]] if name in self._public else []
        *pod, service, namespace = name.removesuffix(DOMAIN).split(".")
        found = self._ready(namespace, service)
        return [one["addresses"][0] for one in found if not pod or [one.get("hostname")] == pod]

    def _answer_names(self) -> None:
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((NAME_SERVER, 53))
        while True:
            query, sender = server.recvfrom(512)
            if self.is_silent:
                continue
            # RFC 1035, section 4.1.
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode())
                at += 1 + length
            name = ".".join(labels)
            found = [] if sender[0] == OUTSIDE and name.endswith(DOMAIN) else self.resolve(name)
            told = found if query[at + 1 : at + 3] == b"\0\1" else []
            head = query[:2] + struct.pack(">5H", 0x8580 if found else 0x8583, 1, len(told), 0, 0)
            records = (struct.pack(">3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(one) for one in told)
            server.sendto(head + query[12 : at + 5] + b"".join(records), sender)

    def _open_ports(self) -> None:
        while True:
            for service in list(self._services.values()):
                spec = service["spec"]
                if spec["type"] == "NodePort":
                    self._forward(("0.0.0.0", spec["ports"][0]["nodePort"]), service)
                elif spec["type"] == "LoadBalancer":
                    name = service["metadata"].get("annotations", {}).get(HOSTNAME)
                    if name and name not in self._public:
                        self._public[name] = next(self._balancers)
                        Network.add_address(self._public[name])
                        self._forward((self._public[name], spec["ports"][0]["port"]), service)
            time.sleep(0.3)

    def _forward(self, address: tuple[str, int], service: Json) -> None:
        is_new = address not in self._forwarded
        self._forwarded[address] = service
        if not is_new:
            return
        listener = socket.create_server(address)

        def accept() -> None:
            while True:
                client, _ = listener.accept()
                arguments = (client, self._forwarded[address])
                threading.Thread(target=self._connect, args=arguments, daemon=True).start()

        _background(accept)

    def _connect(self, client: socket.socket, service: Json) -> None:
        pods = self._ready(service["metadata"]["namespace"], service["metadata"]["name"])
        with client, contextlib.suppress(OSError, IndexError):
            target = (pods[0]["addresses"][0], service["spec"]["ports"][0]["targetPort"])
            with socket.create_connection(target, timeout=3) as pod:
                pod.settimeout(None)
                _background(lambda: _copy(pod, client))
                _copy(client, pod)
