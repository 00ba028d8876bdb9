"""A headless Chromium, driven over WebDriver. It can reach only this machine."""

import base64
import http.client
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

T = TypeVar("T")

WAIT_MAX_S = 120
# The only name that the browser can resolve. It leads to loopback.
OTHER_NAME = "other.test"
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    f"--host-resolver-rules=MAP {OTHER_NAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
TAB, ENTER = "\ue004", "\ue007"


class BrowserError(Exception):
    """WebDriver refused a command."""


def until(what: str, look: Callable[[], T | None], limit_s: float = WAIT_MAX_S) -> T:
    """Repeats `look` until it gives something true."""
    ends = time.monotonic() + limit_s
    while True:
        if found := look():
            return found
        if time.monotonic() > ends:
            raise AssertionError(f"waited in vain for {what}")
        time.sleep(0.2)


class Browser:
    """One browser with a new profile."""

    def __init__(self, folder: Path) -> None:
        self.downloads = folder / "downloads"
        log = folder / "chromedriver.log"
        with log.open("wb") as out:
            self.driver = subprocess.Popen(["chromedriver", "--port=0"], stdout=out, stderr=out)
        self.session = ""
        self.requested: list[str] = []
        try:
            started = until("chromedriver", lambda: re.search(r"successfully on port (\d+)", log.read_text()))
            self.port = int(started[1])
            self.session = "/" + self.call("POST", "", self.capabilities(folder))["sessionId"]
            self.devtools("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(self.downloads))
            self.look(1200, 800)
        except BaseException:
            self.close()
            raise

    @staticmethod
    def capabilities(folder: Path) -> dict[str, Any]:
        # Chromium does not start as root with its sandbox.
        flags = [*FLAGS, f"--user-data-dir={folder / 'profile'}"] + ["--no-sandbox"] * (os.geteuid() == 0)
        wanted = {
            "acceptInsecureCerts": True,
            "goog:chromeOptions": {"binary": shutil.which("chromium"), "args": flags},
            "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"},
        }
        return {"capabilities": {"alwaysMatch": wanted}}

    def close(self) -> None:
        try:
            if self.session:
                self.call("DELETE", "")
        finally:
            self.driver.kill()
            self.driver.wait()

    def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> Any:  # noqa: ANN401
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=WAIT_MAX_S)
        try:
            connection.request(
                method, f"/session{self.session}{path}", None if body is None else json.dumps(body)
            )
            response = connection.getresponse()
            value = json.load(response)["value"]
        finally:
            connection.close()
        if response.status != 200:
            raise BrowserError(f"{path}: {value['message']}")
        return value

    def devtools(self, command: str, **params: object) -> None:
        self.call("POST", "/goog/cdp/execute", {"cmd": command, "params": params})

    def look(self, width: int, height: int, scheme: str = "light") -> None:
        self.devtools(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )
        self.devtools(
            "Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}]
        )

    def open(self, url: str) -> None:
        self.call("POST", "/url", {"url": url})

    def reload(self) -> None:
        self.call("POST", "/refresh", {})

    def run(self, script: str, *args: object) -> Any:  # noqa: ANN401
        return self.call("POST", "/execute/sync", {"script": script, "args": args})

    def text(self, selector: str = "body") -> str:
        """The text of all these elements, also of their closed parts."""
        script = "return [...document.querySelectorAll(arguments[0])].map(it => it.textContent).join('\\n')"
        return str(self.run(script, selector))

    def wait(self, selector: str, words: str) -> None:
        try:
            until(f"{words!r} in {selector}", lambda: words in self.text(selector))
        except AssertionError as error:
            raise AssertionError(f"{error}; the page says: {self.text()[:3000]}") from None

    def element(self, using: str, value: str) -> str:
        found = self.call("POST", "/element", {"using": using, "value": value})
        return f"/element/{next(iter(found.values()))}"

    def click(self, selector: str) -> None:
        self.call("POST", f"{self.element('css selector', selector)}/click", {})

    def follow(self, words: str) -> None:
        self.call("POST", f"{self.element('partial link text', words)}/click", {})

    def fill(self, name: str, text: str) -> None:
        self.call("POST", f"{self.element('css selector', f'[name={name}]')}/value", {"text": text})

    def clear(self, name: str) -> None:
        self.call("POST", f"{self.element('css selector', f'[name={name}]')}/clear", {})

    def press(self, keys: str) -> None:
        actions = [{"type": kind, "value": key} for key in keys for kind in ("keyDown", "keyUp")]
        self.call("POST", "/actions", {"actions": [{"type": "key", "id": "keys", "actions": actions}]})

    def tab(self) -> str:
        return str(self.call("GET", "/window"))

    def new_tab(self) -> None:
        self.switch(self.call("POST", "/window/new", {"type": "tab"})["handle"])
        self.look(1200, 800)

    def switch(self, tab: str) -> None:
        self.call("POST", "/window", {"handle": tab})

    def save(self, path: Path) -> None:
        path.write_bytes(base64.b64decode(self.call("GET", "/screenshot")))

    def requests(self) -> list[str]:
        """The addresses of all requests so far."""
        for entry in self.call("POST", "/se/log", {"type": "performance"}):
            event = json.loads(entry["message"])["message"]
            if event["method"] == "Network.requestWillBeSent":
                self.requested.append(event["params"]["request"]["url"])
        return self.requested

    def complaints(self) -> list[str]:
        """New errors of scripts and violations of the security policy, and all requests to other hosts."""
        entries = self.call("POST", "/se/log", {"type": "browser"})
        # Chromium also logs each page that has the status of an error.
        errors = [
            it["message"] for it in entries if it["level"] == "SEVERE" and it.get("source") != "network"
        ]
        places = [urlsplit(url) for url in self.requests()]
        web = [place for place in places if place.scheme in ("http", "https", "ws", "wss")]
        return errors + [place.geturl() for place in web if place.hostname not in ("127.0.0.1", OTHER_NAME)]
