"""A certificate authority, which also stands in for cert-manager."""

from pathlib import Path

from machine import Json, run
from release import Release

USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}
NEW = ("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")


class Authority:
    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.folder, self.certificate = folder, folder / "ca.crt"
        run(*NEW, "-subj", "/CN=test", "-keyout", folder / "ca.key", "-out", self.certificate)

    def issue(self, release: Release, spec: Json) -> None:
        """Makes the secret that the `spec` of a Certificate asks for."""
        name = spec["secretName"]
        cert, key = self.folder / f"{name}.crt", self.folder / f"{name}.key"
        names = [f"DNS:{one}" for one in spec["dnsNames"]] + [
            f"IP:{one}" for one in spec.get("ipAddresses", [])
        ]
        extensions = (
            "basicConstraints=CA:FALSE",
            "subjectAltName=" + ",".join(names),
            "extendedKeyUsage=" + ",".join(USAGES[one] for one in spec["usages"] if one in USAGES),
        )
        signed = ("-CA", self.certificate, "-CAkey", self.folder / "ca.key", "-subj", f"/CN={name}")
        run(*NEW, *signed, *(f for one in extensions for f in ("-addext", one)), "-keyout", key, "-out", cert)
        files = {"ca.crt": self.certificate, "tls.crt": cert, "tls.key": key}
        release.add_secret(name, {key: file.read_text() for key, file in files.items()})

    def issue_rendered(self, release: Release, objects: list[Json]) -> None:
        for one in objects:
            if one["kind"] == "Certificate":
                self.issue(release, one["spec"])

    def covers(self, secret: str, host: str) -> bool:
        check = "-checkip" if host.replace(".", "").isdigit() else "-checkhost"
        told = run("openssl", "x509", "-noout", "-in", self.folder / f"{secret}.crt", check, host)
        return "does match" in told
