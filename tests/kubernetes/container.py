"""One container of a pod as a process: in the files of the image, read-only, and as the user of the pod."""

import base64
import contextlib
import http.client
import os
import re
import shutil
import signal
import ssl
import subprocess
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from control_plane import ControlPlane
from machine import REPOSITORY, Json, run
from network import RESOLV_CONF, Place, host_address

ENTRYPOINT = "/usr/bin/plimsoll"


def make_image(binary: Path, root: Path) -> Path:
    """Puts the files of the image together, and adds those that an engine would."""
    run(REPOSITORY / "deploy/container/root-files", binary, root)
    (root / "etc/resolv.conf").write_text(RESOLV_CONF)
    (root / "dev").mkdir()
    (root / "dev/null").touch()
    return root


def _expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: env.get(found[1], found[0]) if found[1] else "$", text)


@dataclass
class Runtime:
    """The things that all containers need."""

    plane: ControlPlane
    image: Path
    folder: Path


class Container:
    def __init__(
        self, runtime: Runtime, pod: Json, spec: Json, place: Place, claims: Callable[[str], Path]
    ) -> None:
        self._plane, self._pod, self.spec, self._place = runtime.plane, pod, spec, place
        self._folder = Path(tempfile.mkdtemp(prefix=f"{pod['metadata']['name']}.", dir=runtime.folder))
        self._root, self.log = self._folder / "root", self._folder / "log"
        self._user = pod["spec"]["securityContext"]
        self.env: dict[str, str] = {}
        self._root.mkdir()
        self.log.touch()
        assert spec["securityContext"]["readOnlyRootFilesystem"]
        run("mount", "--bind", "-o", "ro", runtime.image, self._root)
        for path in ("proc", "dev/null"):
            run("mount", "--bind", f"/{path}", self._root / path)
        volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", [])}
        for mount in spec.get("volumeMounts", []):
            volume, path = volumes[mount["name"]], mount["mountPath"].lstrip("/")
            claim = volume.get("persistentVolumeClaim")
            source = claims(claim["claimName"]) if claim else self._files(volume)
            # This is the effect of fsGroup.
            os.chown(source, 0, self._user["fsGroup"])
            source.chmod(0o2775)
            (runtime.image / path).mkdir(parents=True, exist_ok=True)
            run("mount", "--bind", "-o", "rw" if claim else "ro", source, self._root / path)

    def remove(self) -> None:
        run("umount", "--recursive", "--lazy", self._root)

    def _data(self, kind: str, name: str, optional: bool = False) -> dict[str, str]:
        found = self._plane.get(f"/api/v1/namespaces/{self._pod['metadata']['namespace']}/{kind}/{name}")
        assert found or optional, f"{kind}/{name} does not exist"
        data: dict[str, str] = (found or {}).get("data", {})
        if kind == "secrets":
            return {key: base64.b64decode(value).decode() for key, value in data.items()}
        return data

    def _files(self, volume: Json) -> Path:
        source = volume.get("secret") or volume["configMap"]
        if "secret" in volume:
            data = self._data("secrets", source["secretName"])
        else:
            data = self._data("configmaps", source["name"])
        folder: Path = self._folder / volume["name"]
        folder.mkdir()
        for item in source.get("items") or [{"key": key, "path": key} for key in data]:
            file = folder / item["path"]
            file.write_text(data[item["key"]])
            os.chown(file, 0, self._user["fsGroup"])
            file.chmod(source["defaultMode"])
        return folder

    def _field(self, path: str) -> str:
        if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", path):
            return str(self._pod["metadata"]["labels"].get(label[1], ""))
        host = self._pod["spec"].get("nodeName", "host-1")
        known = {"metadata.name": str(self._pod["metadata"]["name"]), "status.hostIP": host_address(host)}
        return known[path]

    def prepare(self) -> list[str]:
        """Reads the environment anew, as the kubelet does before each start. Returns the command."""
        env = {"HOME": "/var/lib/plimsoll", "PATH": "/usr/bin"}
        for source in self.spec.get("envFrom", []):
            named = source["configMapRef"]
            env |= self._data("configmaps", named["name"], named.get("optional", False))
        for one in self.spec.get("env", []):
            field = one.get("valueFrom", {}).get("fieldRef")
            env[one["name"]] = self._field(field["fieldPath"]) if field else _expand(one["value"], env)
        self.env = env
        return [ENTRYPOINT, *(_expand(argument, env) for argument in self.spec["args"])]

    def inside(self, command: list[str]) -> list[str]:
        """The command line that runs `command` in this container. Nothing is expanded in it."""
        user = f"--userspec={self._user['runAsUser']}:{self._user['runAsGroup']}"
        env = [f"{name}={value}" for name, value in self.env.items()]
        chroot = [shutil.which("chroot") or "chroot", user, f"--groups={self._user['fsGroup']}"]
        return [*self._place.enter, "env", "-i", *env, *chroot, str(self._root), *command]

    def spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        with self.log.open("a") as log:
            return subprocess.Popen(
                self.inside(command), stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def get(self, probe: str, path: str | None = None) -> str | None:
        """Makes the request of a probe, perhaps for another path. None unless the answer is 200."""
        request, timeout = self.spec[probe]["httpGet"], self.spec[probe]["timeoutSeconds"]
        (port,) = (one["containerPort"] for one in self.spec["ports"] if one["name"] == request["port"])
        connection = http.client.HTTPConnection(self._place.address, port, timeout=timeout)
        if request["scheme"] == "HTTPS":
            unchecked = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            unchecked.check_hostname, unchecked.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(
                self._place.address, port, timeout=timeout, context=unchecked
            )
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", path or request["path"])
            answer = connection.getresponse()
            return (answer.read().decode() or "ok") if answer.status == 200 else None
        return None


def kill(process: subprocess.Popen[bytes]) -> None:
    """Ends a process of a container together with its children."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
