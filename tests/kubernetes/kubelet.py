"""Stands in for the kubelets: runs the pods of one namespace, with their probes and hooks."""

import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass

from container import Container, Runtime, kill
from machine import Json
from network import Network, host_address
from volumes import Volumes

TICK_S = 0.2
RESTART_PAUSE_S = 2


@dataclass
class Stop:
    """A container has got SIGTERM."""

    pod: str
    hook_code: int | None
    # The other servers that did not run at that moment, or were stopping.
    others_away: list[str]
    exit_code: int | None = None


class Probe:
    def __init__(self, container: Container, name: str) -> None:
        self._container, self._name = container, name
        self._due = 0.0
        self.passes = 0
        self.failures_in_a_row = 0
        # Failures after the first success.
        self.lapses = 0

    def tick(self) -> None:
        if time.monotonic() < self._due:
            return
        self._due = time.monotonic() + self._container.spec[self._name]["periodSeconds"]
        if self._container.get(self._name):
            self.passes, self.failures_in_a_row = self.passes + 1, 0
        else:
            self.failures_in_a_row += 1
            self.lapses += self.passes > 0

    def has_failed(self) -> bool:
        return bool(self.failures_in_a_row >= self._container.spec[self._name]["failureThreshold"])


class Pod:
    """Lives from the moment at which the pod has a host until its object is deleted."""

    def __init__(self, kubelet: "Kubelet", pod: Json) -> None:
        self._kubelet, self.object = kubelet, pod
        self.name: str = pod["metadata"]["name"]
        self.uid: str = pod["metadata"]["uid"]
        self._path = f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{self.name}"
        self._reported: Json = {}
        self._place = kubelet.network.place()
        self.address = self._place.address
        self.container = self._container(pod["spec"]["containers"][0])
        self.live, self.ready = (
            Probe(self.container, "livenessProbe"),
            Probe(self.container, "readinessProbe"),
        )
        self.process: subprocess.Popen[bytes] | None = None
        self.hook: subprocess.Popen[bytes] | None = None
        self.stop: Stop | None = None
        self.starts = 0
        self.is_gone = False
        # While this is true, the container does not start again.
        self.is_held = False

    def _container(self, spec: Json) -> Container:
        return Container(self._kubelet.runtime, self.object, spec, self._place, self._kubelet.volumes.path)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def is_ready(self) -> bool:
        return self.is_running() and self.ready.passes > 0 and not self.ready.has_failed()

    def crash(self) -> None:
        """Kills the container, and keeps it down until `is_held` is false again."""
        self.is_held = True
        if self.process:
            kill(self.process)

    def is_deleted(self) -> bool:
        now = self._kubelet.objects.get(self.uid)
        return now is None or "deletionTimestamp" in now["metadata"]

    def run(self) -> None:
        self._report("Pending")
        if self.object["spec"]["restartPolicy"] == "Never":
            self._report("Succeeded" if self._run_steps() else "Failed")
        else:
            self._serve()
        self.container.remove()
        self._place.remove()
        self.is_gone = True
        while not self.is_deleted():
            time.sleep(TICK_S)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self._kubelet.runtime.plane.call("DELETE", self._path, options)

    def _run_steps(self) -> bool:
        for spec in self.object["spec"].get("initContainers", []):
            step = self._container(spec)
            code = step.spawn(step.prepare()).wait()
            step.remove()
            if code != 0:
                return False
        return self.container.spawn(self.container.prepare()).wait() == 0

    def _serve(self) -> None:
        start_at = 0.0
        while not self.is_deleted():
            if self.is_running():
                start_at = time.monotonic() + RESTART_PAUSE_S
                self.live.tick()
                self.ready.tick()
                assert not self.live.has_failed(), f"the liveness probe of {self.name} has failed"
            elif not self.is_held and time.monotonic() >= start_at:
                self._start()
                start_at = time.monotonic() + RESTART_PAUSE_S
            self._report("Running")
            time.sleep(TICK_S)
        self._terminate()

    def _start(self) -> None:
        if self.process:
            kill(self.process)
        self.live, self.ready = (
            Probe(self.container, "livenessProbe"),
            Probe(self.container, "readinessProbe"),
        )
        self.process = self.container.spawn(self.container.prepare())
        self.starts += 1

    def _terminate(self) -> None:
        if not (self.process and self.is_running()):
            return
        until = time.monotonic() + self.object["spec"]["terminationGracePeriodSeconds"]
        if before := self.container.spec.get("lifecycle", {}).get("preStop"):
            self.hook = self.container.spawn(before["exec"]["command"])
            while self.hook.poll() is None and self.is_running() and time.monotonic() < until:
                time.sleep(TICK_S)
            kill(self.hook)
        others = self._kubelet.away(beside=self)
        self.stop = Stop(self.name, self.hook.returncode if self.hook else None, others)
        self._kubelet.stops.append(self.stop)
        self.process.terminate()
        self.stop.exit_code = self.process.wait(max(2, until - time.monotonic()))
        kill(self.process)

    def _report(self, phase: str) -> None:
        ready = "True" if self.is_ready() else "False"
        status = {
            "phase": phase,
            "hostIP": host_address(self.object["spec"]["nodeName"]),
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "conditions": [{"type": "Ready", "status": ready}],
        }
        if status != self._reported:
            self._reported = status
            change = {"metadata": {"uid": self.uid}, "status": status}
            self._kubelet.runtime.plane.call("PATCH", f"{self._path}/status", change)


class Kubelet:
    def __init__(self, runtime: Runtime, network: Network, namespace: str) -> None:
        self.runtime, self.network = runtime, network
        self.volumes = Volumes(runtime.plane, runtime.folder / "volumes", namespace)
        self.objects = runtime.plane.watch(f"/api/v1/namespaces/{namespace}/pods")
        # The latest pod of each name.
        self.pods: dict[str, Pod] = {}
        self.stops: list[Stop] = []
        self.errors: list[str] = []
        self._spawn(self._follow)

    def away(self, beside: Pod) -> list[str]:
        servers = (pod for pod in list(self.pods.values()) if "lifecycle" in pod.container.spec)
        return sorted(pod.name for pod in servers if pod is not beside and (pod.stop or not pod.is_running()))

    def _spawn(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:
                self.errors.append(traceback.format_exc())
                traceback.print_exc()

        threading.Thread(target=guarded, daemon=True).start()

    def _follow(self) -> None:
        seen: set[str] = set()
        while True:
            self.volumes.follow_claims()
            for uid, found in list(self.objects.items()):
                if uid not in seen and "nodeName" in found["spec"]:
                    seen.add(uid)
                    pod = Pod(self, found)
                    self.pods[pod.name] = pod
                    self._spawn(pod.run)
            time.sleep(TICK_S)
