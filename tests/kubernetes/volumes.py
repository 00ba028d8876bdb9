"""Stands in for a storage driver: each claim gets an XFS in a file, which grows with the claim."""

import os
from pathlib import Path

from control_plane import ControlPlane
from machine import Json, run

UNITS = {"Mi": 1 << 20, "Gi": 1 << 30}


class Volumes:
    def __init__(self, plane: ControlPlane, folder: Path, namespace: str) -> None:
        self._plane, self._folder = plane, folder
        self._claims = plane.watch(f"/api/v1/namespaces/{namespace}/persistentvolumeclaims")

    def path(self, claim: str) -> Path:
        """The place at which the volume is mounted."""
        (uid,) = (uid for uid, one in list(self._claims.items()) if one["metadata"]["name"] == claim)
        return self._folder / uid

    def follow_claims(self) -> None:
        for uid, claim in list(self._claims.items()):
            size = claim["spec"]["resources"]["requests"]["storage"]
            wanted, mounted = int(size[:-2]) * UNITS[size[-2:]], self._folder / uid
            file = mounted.with_suffix(".xfs")
            if not file.exists():
                mounted.mkdir(parents=True)
                file.touch()
                os.truncate(file, wanted)
                run("mkfs.xfs", "-q", file)
                run("mount", "-o", "loop", file, mounted)
                self._offer(claim, mounted, size)
            elif file.stat().st_size < wanted:
                os.truncate(file, wanted)
                run("losetup", "--set-capacity", run("findmnt", "-no", "SOURCE", mounted).strip())
                run("xfs_growfs", mounted)

    def _offer(self, claim: Json, mounted: Path, size: str) -> None:
        spec = {
            "capacity": {"storage": size},
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "hostPath": {"path": str(mounted)},
        }
        self._plane.create("/api/v1/persistentvolumes", {"metadata": {"name": mounted.name}, "spec": spec})
