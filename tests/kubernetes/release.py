"""One release of the chart in its own namespace, and the things that an operator does with it."""

import json
import subprocess
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from container import Runtime, make_image
from control_plane import ControlPlane
from kubelet import Kubelet, Pod
from machine import PATIENCE_S, REPOSITORY, Json, attempt, run, wait_for
from network import Network
from services import Services

CHART = REPOSITORY / "deploy/helm/plimsoll"
NAME = "plimsoll"
INSECURE: Json = {"insecure": {"inside": True}}
# XFS needs 300 MiB.
SMALL: Json = {kind: {"storage": {"size": "320Mi"}} for kind in ("controllers", "nodes")}


@dataclass
class World:
    """The things that all cases share. Each starts when a case needs it."""

    binary: Path
    folder: Path
    network: Network

    @cached_property
    def plane(self) -> ControlPlane:
        return ControlPlane(self.folder / "control-plane")

    @cached_property
    def services(self) -> Services:
        return Services(self.plane)

    @cached_property
    def runtime(self) -> Runtime:
        (self.folder / "pods").mkdir()
        return Runtime(self.plane, make_image(self.binary, self.folder / "image"), self.folder / "pods")


class Release:
    def __init__(self, world: World, namespace: str) -> None:
        self.world, self.namespace = world, namespace
        world.plane.add_namespace(namespace)

    def kubectl(self, *arguments: str | Path, given: str = "") -> str:
        return run("kubectl", "-n", self.namespace, *arguments, given=given)

    def objects(self, *arguments: str) -> list[Json]:
        return list(json.loads(self.kubectl("get", *arguments, "-o", "json"))["items"])

    def helm(self, verb: str, values: Json, *flags: str) -> subprocess.CompletedProcess[str]:
        where = ("-n", self.namespace, "--timeout", f"{PATIENCE_S}s")
        return attempt("helm", verb, NAME, CHART, *where, "-f", "-", *flags, given=json.dumps(values))

    def validated(self, values: Json) -> list[Json]:
        """The objects of the chart, hooks included, as the API accepts them with strict validation."""
        rendered = self.helm("template", values)
        assert rendered.returncode == 0, rendered.stderr
        strict = ("--dry-run=server", "--validate=strict", "--warnings-as-errors")
        rest = self.kubectl("create", *strict, "-o", "json", "-f", "-", given=rendered.stdout)
        objects = []
        while rest := rest.lstrip():
            found, end = json.JSONDecoder().raw_decode(rest)
            objects += found.get("items", [found])
            rest = rest[end:]
        return objects

    def install(self, values: Json, *flags: str) -> None:
        ended = self.helm("install", values, *flags)
        assert ended.returncode == 0, ended.stderr

    def upgrade(self, values: Json) -> None:
        ended = self.helm("upgrade", values, "--reuse-values")
        assert ended.returncode == 0, ended.stderr

    def refused_upgrade(self, values: Json) -> str:
        ended = self.helm("upgrade", values, "--reuse-values")
        assert ended.returncode != 0, f"{values} was accepted"
        return ended.stderr

    def uninstall(self) -> None:
        run("helm", "uninstall", NAME, "-n", self.namespace, "--no-hooks")

    def add_secret(self, name: str, data: dict[str, str]) -> None:
        secret = {"metadata": {"name": name}, "stringData": data}
        self.world.plane.create(f"/api/v1/namespaces/{self.namespace}/secrets", secret)

    def domain(self, service: str) -> str:
        return f"{NAME}-{service}.{self.namespace}.svc.cluster.local"


class Running(Release):
    """A release whose pods run."""

    def __init__(self, world: World, namespace: str) -> None:
        super().__init__(world, namespace)
        self.services = world.services
        self.kubelet = Kubelet(world.runtime, world.network, namespace)

    def pod(self, name: str) -> Pod:
        """The latest pod with this name, such as spu-1."""
        return self.kubelet.pods[f"{NAME}-{name}"]

    def servers(self) -> list[Pod]:
        pods = list(self.kubelet.pods.values())
        return [pod for pod in pods if "lifecycle" in pod.container.spec and not pod.is_gone]

    def volume(self, pod: str) -> Path:
        return self.kubelet.volumes.path(f"data-{NAME}-{pod}")

    def try_in(self, pod: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """As `kubectl exec POD -- plimsoll ...`."""
        return attempt(*self.pod(pod).container.inside(["plimsoll", *arguments]))

    def ask(self, *arguments: str) -> Json:
        pod = next(pod for pod in self.servers() if pod.is_ready() and not pod.is_deleted())
        return dict(json.loads(run(*pod.container.inside(["plimsoll", *arguments, "-o", "json"]))))

    def delete(self, *pods: str) -> None:
        self.kubectl("delete", "pod", "--wait=false", *(f"{NAME}-{pod}" for pod in pods))

    def settle(self, replaced: list[Pod] | None = None, servers: int = 6) -> None:
        """Waits until these pods are gone, all servers are ready, and all replicas are in sync."""

        def is_whole() -> bool:
            assert not self.kubelet.errors, self.kubelet.errors[0]
            ready = [pod for pod in self.servers() if pod.is_ready() and not pod.is_deleted()]
            return all(pod.is_gone for pod in replaced or []) and len(ready) == len(self.servers()) == servers

        wait_for("all pods are ready", is_whole)
        self.ask("cluster", "upgrade", "--check", "--wait", f"{PATIENCE_S}s")

    def abandon(self) -> None:
        """Ends the servers, so that they take no time from later cases."""
        self.services.is_silent = False
        for pod in self.servers():
            pod.crash()
