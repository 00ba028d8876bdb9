"""An identity provider on loopback, whose tokens the tests sign."""

import base64
import contextlib
import http.server
import json
import ssl
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Issuer:
    def __init__(self) -> None:
        self.url, self.is_up = "", True
        self.key = rsa.generate_private_key(65537, 2048)
        self.signed: list[str] = []

    def token(self, user: str = "ann", seconds: float = 600, **more: object) -> str:
        claims = {
            "iss": self.url,
            "aud": "plimsoll",
            "sub": user,
            "exp": time.time() + seconds,
            "groups": ["apps"],
        }
        text = ".".join(
            encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims | more)
        )
        self.signed.append(
            f"{text}.{encoded(self.key.sign(text.encode(), padding.PKCS1v15(), hashes.SHA256()))}"
        )
        return self.signed[-1]

    def page(self, path: str) -> object:
        if path != "/keys":
            return {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}
        modulus = self.key.public_key().public_numbers().n.to_bytes(256)
        return {"keys": [{"kty": "RSA", "kid": "1", "n": encoded(modulus), "e": "AQAB"}]}


@contextlib.contextmanager
def running(certs: Path) -> Iterator[Issuer]:
    issuer = Issuer()

    class Pages(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = json.dumps(issuer.page(self.path)).encode()
            self.send_response(200 if issuer.is_up else 503)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            pass

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certs / "servers.pem", certs / "servers-key.pem")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Pages) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        issuer.url = f"https://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield issuer
        finally:
            server.shutdown()
