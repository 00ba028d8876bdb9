"""A small repository in which tests run the suite's own scripts."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from results import ROOT

SCRIPTS = ("tests/suite/mutants.py",)


class CloneTest(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.root = self.home / "clone"
        for name in SCRIPTS:
            self.write(name, (ROOT / name).read_text())
            shutil.copymode(ROOT / name, self.root / name)
        self.write(".gitignore", "/target")
        self.call("git init --quiet")

    def write(self, name: str, text: str) -> Path:
        file = self.root / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def call(self, line: str, status: int = 0) -> str:
        """Programs in the clone's folder `bin` stand in for those of the machine."""
        home, path = str(self.home), f"{self.root}/bin:{os.environ['PATH']}"
        environment = {"PATH": path, "HOME": home, "TMPDIR": home}
        done = subprocess.run(line.split(), cwd=self.root, env=environment, capture_output=True, text=True)
        self.assertEqual(done.returncode, status, done.stderr + done.stdout)
        return done.stderr + done.stdout

    def commit(self) -> str:
        self.call("git add --all")
        self.call("git -c user.name=test -c user.email=test@localhost commit --quiet --allow-empty -m test")
        return self.call("git rev-parse --short=8 HEAD").strip()
