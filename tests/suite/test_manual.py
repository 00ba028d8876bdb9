"""The rules of the manual, and the links of all pages. CONTRIBUTING.md explains them."""

from __future__ import annotations

import os
import re
import subprocess
import unittest
from collections import Counter
from pathlib import Path

from results import ROOT

DOCS = ROOT / "docs"
CONTENTS = DOCS / "SUMMARY.md"
FIRST_PAGE = DOCS / "README.md"
FOR_CONTRIBUTORS = {"ARCHITECTURE.md", "contributing", "design"}
REFERENCE = {"reference", "runbooks.md"}
WORDS_LIMIT = 1000


def part_of(page: Path) -> str:
    return page.relative_to(DOCS).parts[0]


def manual() -> list[Path]:
    pages = sorted(DOCS.rglob("*.md"))
    return [page for page in pages if part_of(page) not in FOR_CONTRIBUTORS and page != CONTENTS]


def without_blocks(text: str) -> str:
    return re.sub(r"^ *```.*?^ *```", "", text, flags=re.DOTALL | re.MULTILINE)


def anchors(text: str) -> set[str]:
    """The anchors that GitHub and mdbook give to the headings."""
    found = set()
    times: Counter[str] = Counter()
    for heading in re.findall(r"^#+ (.*)", without_blocks(text), re.MULTILINE):
        words = re.sub(r"\]\([^)]*\)", "", heading).lower()
        anchor = re.sub(r"[^\w -]", "", words).replace(" ", "-")
        found.add(f"{anchor}-{times[anchor]}" if times[anchor] else anchor)
        times[anchor] += 1
    return found


def links(page: Path) -> list[tuple[Path, str]]:
    """The file and the anchor of each link into the repository."""
    found = []
    for link in re.findall(r"\]\(([^)\s:]+)\)", without_blocks(page.read_text())):
        path, _, anchor = link.partition("#")
        found.append((Path(os.path.normpath(page.parent / path)) if path else page, anchor))
    return found


def words(text: str) -> int:
    """Commands count. The lines of tables and drawings do not."""
    return sum(any(letter.isalnum() for letter in word) for word in text.split())


class ManualTest(unittest.TestCase):
    maxDiff = None

    def test_every_link_of_the_repository_finds_its_heading(self) -> None:
        names = subprocess.check_output(["git", "ls-files", "*.md"], cwd=ROOT, text=True).splitlines()
        broken = [
            f"{name}: {os.path.relpath(target, ROOT)}#{anchor}"
            for name in names
            if (ROOT / name).exists()
            for target, anchor in links(ROOT / name)
            if anchor and not (target.is_file() and anchor in anchors(target.read_text()))
        ]
        self.assertEqual(broken, [])

    def test_the_contents_list_each_page_once(self) -> None:
        self.assertCountEqual([target for target, _ in links(CONTENTS)], manual())

    def test_every_page_is_within_two_links_of_the_first(self) -> None:
        near = {target for target, _ in links(FIRST_PAGE)} & set(manual())
        reached = {FIRST_PAGE, *near, *(target for page in near for target, _ in links(page))}
        self.assertEqual([page for page in manual() if page not in reached], [])

    def test_pages_outside_the_reference_are_short(self) -> None:
        sizes = {page: words(page.read_text()) for page in manual() if part_of(page) not in REFERENCE}
        self.assertEqual({page: size for page, size in sizes.items() if size >= WORDS_LIMIT}, {})

    def test_the_manual_links_only_to_its_own_pages_and_pictures(self) -> None:
        own = {*manual(), *DOCS.glob("*.png")}
        strays = [
            f"{page.relative_to(ROOT)}: {os.path.relpath(target, ROOT)}"
            for page in manual()
            for target, _ in links(page)
            if target not in own
        ]
        self.assertEqual(strays, [])

    def test_anchors_are_those_of_a_browser(self) -> None:
        text = "# A `b`: can't [go](x.md)\n```sh\n# a comment\n```\n## DISK_FULL\n## Check\n## Check\n"
        self.assertEqual(anchors(text), {"a-b-cant-go", "disk_full", "check", "check-1"})
