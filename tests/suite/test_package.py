"""The files that the packages have beside the program."""

import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from results import ROOT


class Manual(unittest.TestCase):
    def test_it_has_every_page_and_the_files_for_monitoring_and_its_links_work(self) -> None:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            subprocess.run([ROOT / "deploy/package/manual", folder], check=True)
            wanted = [page.relative_to(ROOT) for page in (ROOT / "docs").rglob("*.md")]
            wanted += [Path("deploy/prometheus/rules.yaml"), Path("deploy/grafana/plimsoll.json")]
            self.assertEqual([path for path in wanted if not (folder / path).is_file()], [])
            for page in folder.rglob("*.md"):
                links = re.findall(r"\]\(([^)#\s:]+)[)#]", page.read_text())
                self.assertEqual([link for link in links if not (page.parent / link).exists()], [], page)

    def test_the_examples_scrape_the_ports_of_the_package(self) -> None:
        for settings, host in [("controller.toml", "controller-1"), ("spu.toml", "node-1")]:
            text = (ROOT / "deploy/package" / settings).read_text()
            ports = re.findall(r'http_listen = "[\d.]+:(\d+)', text)
            for example in ["docs/reference/metrics.md", "deploy/prometheus/prometheus.yaml"]:
                scraped = re.findall(rf'"{host}[a-z.]*:(\d+)', (ROOT / example).read_text())
                self.assertEqual(scraped, ports, example)
