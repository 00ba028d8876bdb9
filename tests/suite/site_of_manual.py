"""Builds the site of the manual, and checks its links, its search, and that it needs no network."""

from __future__ import annotations

import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

from results import ROOT

SITE = ROOT / "target/book"


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        # The tag and the address of each link, script, style and picture.
        self.addresses: list[tuple[str, str]] = []
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.ids.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.addresses.append((tag, value))


def faults() -> list[str]:
    pages = {path.resolve(): Page(path) for path in SITE.rglob("*.html")}
    found = []
    for path, page in pages.items():
        for tag, address in page.addresses:
            parts = urlsplit(address)
            target = (path.parent / parts.path).resolve() if parts.path else path
            if parts.netloc:
                if tag != "a":
                    found.append(f"{path} loads {address} from the network")
            elif not target.exists():
                found.append(f"{path} links to {address}, which is missing")
            elif parts.fragment and target in pages and unquote(parts.fragment) not in pages[target].ids:
                found.append(f"{path} links to {address}, whose heading is missing")
    if not any("runbooks.html#disk_full" in index.read_text() for index in SITE.glob("searchindex*.js")):
        found.append("the search does not know the runbooks")
    return found


def main() -> int:
    built = subprocess.run(["mdbook", "build"], cwd=ROOT, stderr=subprocess.PIPE, text=True, check=False)
    if built.returncode:
        print(built.stderr)
        return 1
    # A warning means that text is missing on the site, such as a <NAME> outside backquotes.
    found = [line for line in built.stderr.splitlines() if "WARN" in line or "ERROR" in line] + faults()
    print("\n".join(found) or f"the site is in {SITE}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
