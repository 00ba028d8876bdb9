"""A proxy on loopback between the browser and the console."""

import contextlib
import http.client
import http.server
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit


class Proxy:
    """Passes `Host` on, as the manual asks."""

    def __init__(self) -> None:
        self.url = ""
        # Number of forms that the console has answered.
        self.forms = 0
        # While it is clear, the answers to forms wait, as on a slow link.
        self.is_open = threading.Event()
        self.is_open.set()


@contextlib.contextmanager
def serving(handler: type[http.server.BaseHTTPRequestHandler], certs: Path | None = None) -> Iterator[str]:
    """Yields the URL. With `certs`, it has TLS."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        if certs:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(certs / "servers.pem", certs / "servers-key.pem")
            server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{'https' if certs else 'http'}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


class Handler(http.server.BaseHTTPRequestHandler):
    """Logs nothing, and does not mind a browser that goes away."""

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            super().handle()

    def log_message(self, format: str, *args: object) -> None:
        pass

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def answer(self, status: int, headers: list[tuple[str, str]], body: bytes = b"") -> None:
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def before(console_url: str, certs: Path | None = None) -> Iterator[Proxy]:
    """With `certs`, the proxy ends TLS."""
    proxy = Proxy()

    class Forward(Handler):
        def do_GET(self) -> None:
            headers = dict(self.headers) | {"X-Forwarded-Proto": "https" if certs else "http"}
            with contextlib.closing(http.client.HTTPConnection(urlsplit(console_url).netloc)) as console:
                console.request(self.command, self.path, self.body(), headers)
                answer = console.getresponse()
                body = answer.read()
            if self.command == "POST":
                proxy.forms += 1
                proxy.is_open.wait()
            self.answer(answer.status, answer.getheaders(), body)

        def do_POST(self) -> None:
            self.do_GET()

    with serving(Forward, certs) as proxy.url:
        try:
            yield proxy
        finally:
            proxy.is_open.set()
