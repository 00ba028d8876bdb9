"""A real control plane of Kubernetes on the loopback interface, with four hosts in three zones."""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import threading
from pathlib import Path

from machine import Json, attempt, run, wait_for
from network import host_address

PORT = 24443
TOKEN = "test"
ZONES = {"host-1": "a", "host-2": "b", "host-3": "c", "host-4": "a"}
# The others would miss the heartbeats of kubelets, or only cost time.
CONTROLLERS = (
    "statefulset,deployment,replicaset,job,disruption,endpointslice,garbagecollector,serviceaccount,"
    "persistentvolume-binder,pvc-protection,pv-protection"
)


class ControlPlane:
    """Its processes end with the namespaces of the test."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self._folder = folder
        os.environ["KUBECONFIG"] = str(folder / "config")
        run("openssl", "genrsa", "-out", folder / "accounts.key", "2048")
        (folder / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
        self._start("etcd")
        self._start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--secure-port={PORT}",
            "--cert-dir=.",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            "--service-account-issuer=test",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--disable-admission-plugins=TaintNodesByCondition",
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        server = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": "apiserver.crt"}
        config = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (folder / "config").write_text(json.dumps(config))
        (folder / "config").chmod(0o600)
        wait_for("the API answers", lambda: attempt("kubectl", "get", "--raw", "/readyz").returncode == 0)
        self._tls = ssl.create_default_context(cafile=folder / "apiserver.crt")
        alone = ("--kubeconfig=config", "--secure-port=0", "--leader-elect=false")
        self._start("kube-controller-manager", *alone, f"--controllers={CONTROLLERS}")
        self._start("kube-scheduler", *alone)
        run("kubectl", "create", "-f", Path(__file__).with_name("cluster.yaml"))
        for name, zone in ZONES.items():
            self._add_host(name, zone)

    def _start(self, *command: str) -> None:
        with (self._folder / f"{command[0]}.log").open("w") as log:
            subprocess.Popen(command, cwd=self._folder, stdout=log, stderr=log)

    def _add_host(self, name: str, zone: str) -> None:
        room = {"cpu": "64", "memory": "256Gi", "pods": "200"}
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        status = {
            "capacity": room,
            "allocatable": room,
            "conditions": [{"type": "Ready", "status": "True"}],
            "addresses": [{"type": "InternalIP", "address": host_address(name)}],
        }
        self.create("/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})

    def add_namespace(self, name: str) -> None:
        """Adds a namespace that takes only pods of the security level `restricted`."""
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.create("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})

    def _request(self, method: str, path: str, body: Json | None = None) -> http.client.HTTPResponse:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=self._tls)
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        connection.request(method, path, json.dumps(body) if body else None, headers)
        return connection.getresponse()

    def call(self, method: str, path: str, body: Json | None = None) -> tuple[int, Json]:
        with self._request(method, path, body) as answer:
            return answer.status, json.load(answer)

    def create(self, path: str, body: Json) -> None:
        status, answer = self.call("POST", path, body)
        assert status == 201, answer

    def get(self, path: str) -> Json | None:
        status, answer = self.call("GET", path)
        assert status in (200, 404), answer
        return answer if status == 200 else None

    def watch(self, path: str) -> dict[str, Json]:
        """Returns objects by their uid, and keeps the dictionary up to date."""
        objects: dict[str, Json] = {}

        def follow() -> None:
            with contextlib.suppress(OSError):
                for line in self._request("GET", f"{path}?watch=1&resourceVersion=0&timeoutSeconds=86400"):
                    event = json.loads(line)
                    assert event["type"] != "ERROR", event
                    uid = event["object"]["metadata"]["uid"]
                    if event["type"] == "DELETED":
                        objects.pop(uid, None)
                    else:
                        objects[uid] = event["object"]

        threading.Thread(target=follow, daemon=True).start()
        return objects
