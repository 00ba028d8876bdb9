"""Certificates and revocation lists, as the authority of a company makes them."""

import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

PEM = serialization.Encoding.PEM
BEGIN, END = datetime.datetime(2020, 1, 1), datetime.datetime(2200, 1, 1)


class Authority:
    """It has the key that `plimsoll certs init` has made in this folder."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.crl = folder, folder / "revoked.crl"
        key = serialization.load_pem_private_key((folder / "ca-key.pem").read_bytes(), None)
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        self.key, self.name = key, self.read("ca").subject
        self.revoke()

    def read(self, file: str) -> x509.Certificate:
        return x509.load_pem_x509_certificate((self.folder / f"{file}.pem").read_bytes())

    def issue(self, file: str, subject: str, uri: str = "") -> None:
        key = ec.generate_private_key(ec.SECP256R1())
        owner, serial = x509.Name.from_rfc4514_string(subject), x509.random_serial_number()
        builder = x509.CertificateBuilder(self.name, owner, key.public_key(), serial, BEGIN, END)
        builder = builder.add_extension(
            x509.ExtendedKeyUsage([x509.oid.ExtendedKeyUsageOID.CLIENT_AUTH]), False
        )
        if uri:
            builder = builder.add_extension(
                x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)]), False
            )
        (self.folder / f"{file}.pem").write_bytes(builder.sign(self.key, hashes.SHA256()).public_bytes(PEM))
        private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        (self.folder / f"{file}-key.pem").write_bytes(private)

    def revoke(self, *files: str, form: serialization.Encoding = PEM) -> None:
        builder = x509.CertificateRevocationListBuilder(self.name, BEGIN, END).add_extension(
            x509.CRLNumber(1), False
        )
        for file in files:
            revoked = x509.RevokedCertificateBuilder(self.read(file).serial_number, BEGIN)
            builder = builder.add_revoked_certificate(revoked.build())
        self.crl.write_bytes(builder.sign(self.key, hashes.SHA256()).public_bytes(form))
