"""An identity provider on loopback. It logs everybody in as `ann`."""

import base64
import contextlib
import hashlib
import json
import time
from collections.abc import Iterator
from urllib.parse import parse_qsl, urlencode, urlsplit

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from proxy import Handler, serving

# Servers allow for this much between the clocks.
SKEW_S = 30


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Provider:
    def __init__(self) -> None:
        self.url = ""
        self.key = Ed25519PrivateKey.generate()
        # The query with which the browser came last.
        self.asked: dict[str, str] = {}
        self.refuses = False
        self.lifetime_s = 600
        self.renewals = 0

    def page(self, path: str) -> object:
        if path == "/keys":
            x = encoded(self.key.public_key().public_bytes_raw())
            return {"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x}]}
        paths = {"jwks_uri": "/keys", "authorization_endpoint": "/login", "token_endpoint": "/token"}
        return {"issuer": self.url} | {name: self.url + path for name, path in paths.items()}

    def grant(self, form: dict[str, str]) -> object | None:
        if form["grant_type"] == "refresh_token":
            fits = form["refresh_token"] == f"refresh-{self.renewals}"
            self.renewals += fits
        else:
            proof = encoded(hashlib.sha256(form["code_verifier"].encode()).digest())
            fits = (proof, form["redirect_uri"]) == (self.asked["code_challenge"], self.asked["redirect_uri"])
        if self.refuses or not fits:
            return None
        ends = int(time.time()) + self.lifetime_s - SKEW_S
        claims = {"iss": self.url, "aud": "plimsoll", "sub": "ann", "exp": ends}
        text = ".".join(encoded(json.dumps(it).encode()) for it in ({"alg": "EdDSA", "kid": "1"}, claims))
        token = f"{text}.{encoded(self.key.sign(text.encode()))}"
        return {"access_token": token, "refresh_token": f"refresh-{self.renewals}", "expires_in": 4}


@contextlib.contextmanager
def running() -> Iterator[Provider]:
    provider = Provider()

    class Pages(Handler):
        def do_GET(self) -> None:
            url = urlsplit(self.path)
            if url.path != "/login":
                self.answer(200, [], json.dumps(provider.page(url.path)).encode())
                return
            provider.asked = dict(parse_qsl(url.query))
            result = {"error": "access_denied"} if provider.refuses else {"code": "1"}
            query = urlencode(result | {"state": provider.asked["state"]})
            self.answer(303, [("Location", f"{provider.asked['redirect_uri']}?{query}")])

        def do_POST(self) -> None:
            grant = provider.grant(dict(parse_qsl(self.body().decode())))
            self.answer(200 if grant else 400, [], json.dumps(grant).encode())

    with serving(Pages) as provider.url:
        yield provider
