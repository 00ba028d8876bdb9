"""Network namespaces for pods and clients. None has a route out of the test.

```text
  pods, clients inside  10.244.0.0/16 --- bridge --- the test --- 192.0.2.0/24  a client outside
                                                     name server, hosts, load balancers
```
"""

import itertools
from pathlib import Path

from machine import run

NAME_SERVER = "192.0.2.1"
OUTSIDE = "192.0.2.2"
RESOLV_CONF = f"nameserver {NAME_SERVER}\noptions timeout:2 attempts:2\n"


def host_address(host: str) -> str:
    return f"192.0.2.{10 + int(host.removeprefix('host-'))}"


def _configure(namespace: str | None, *lines: str) -> None:
    run("ip", *(["-n", namespace] if namespace else []), "-batch", "-", given="\n".join(lines))


class Place:
    """One network namespace."""

    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        self.enter = ["nsenter", f"--net=/run/netns/{name}"]
        _configure(None, f"netns add {name}", f"link add {name} type veth peer name eth0 netns {name}")

    def remove(self) -> None:
        _configure(None, f"link del {self.name}", f"netns del {self.name}")


class Network:
    def __init__(self, folder: Path) -> None:
        (folder / "resolv.conf").write_text(RESOLV_CONF)
        run("mount", "--bind", folder / "resolv.conf", "/etc/resolv.conf")
        run("mount", "-t", "tmpfs", "test", "/run")
        self._numbers = itertools.count(2)
        _configure(None, "link set lo up", "link add pods address 02:00:00:00:00:01 type bridge")
        _configure(None, "addr add 10.244.0.1/16 dev pods", "link set pods up")
        self.outside = Place("outside", OUTSIDE)
        addresses = [NAME_SERVER, *(host_address(f"host-{number}") for number in range(1, 5))]
        for address in addresses:
            self.add_address(address)
        _configure(None, "link set outside up")
        _configure("outside", "link set lo up", f"addr add {OUTSIDE}/24 dev eth0", "link set eth0 up")
        self.inside = self.place()

    @staticmethod
    def add_address(address: str) -> None:
        _configure(None, f"addr add {address}/24 dev outside")

    def place(self) -> Place:
        """A namespace among the pods, with an address that nothing had before."""
        number = next(self._numbers)
        place = Place(f"pod{number}", f"10.244.{number // 250}.{number % 250 + 1}")
        _configure(None, f"link set {place.name} master pods up")
        own = (f"addr add {place.address}/16 dev eth0", "link set eth0 up")
        _configure(place.name, "link set lo up", *own, "route add 192.0.2.0/24 via 10.244.0.1")
        return place
