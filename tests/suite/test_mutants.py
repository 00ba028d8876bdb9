"""The runner of the mutants, with a stand-in for cargo."""

from clone import CloneTest

SOURCE = "fn finds() {\n    log\n        .sync();\n}\n"
# A word in the source decides what happens.
CARGO = """#!/bin/sh
case "$(cat log/lib.rs) $*" in
*nonsense*) exit 101 ;;
*--no-run) ;;
*abort*) exit 134 ;;
*endless*) exit 124 ;;
*hidden*) echo 'test result: ok. 0 passed; 0 failed' ;;
*sync*) echo 'test result: ok. 1 passed; 0 failed' ;;
*) echo 'test result: FAILED. 0 passed; 1 failed'; exit 101 ;;
esac
"""


def row(name: str, replace: str) -> str:
    keys = {"why": "errs", "test": "finds", "file": "log/lib.rs", "search": "log.sync();", "replace": replace}
    return f"[{name}]\n" + "".join(f"{key} = '{value}'\n" for key, value in keys.items())


class MutantsTest(CloneTest):
    def setUp(self) -> None:
        super().setUp()
        self.write("bin/cargo", CARGO).chmod(0o755)
        self.write("tests/mutants/log.toml", row("one", ""))
        self.source = self.write("log/lib.rs", SOURCE)

    def test_only_a_failed_test_kills_a_mutant(self) -> None:
        words = ("nonsense", "abort", "endless", "hidden", "sync", "defect")
        self.write("tests/mutants/log.toml", "".join(row(word, word) for word in words))
        said = self.call("tests/suite/mutants.py", status=1)
        for verdict in ("does not compile", "dies", "hangs", "does not exist", "passes"):
            self.assertIn(f"finds {verdict}", said)
        self.assertIn("defect killed by finds", said)
        self.assertIn("cases=6 failed=5", said)
        self.assertEqual(self.source.read_text(), SOURCE)

    def test_the_test_must_pass_on_the_present_sources(self) -> None:
        self.call("tests/suite/mutants.py log")
        self.source.write_text(f"{SOURCE}abort")
        self.assertIn("without it, finds dies", self.call("tests/suite/mutants.py one", status=1))

    def test_the_check_bears_other_edits_and_names_a_mutant_that_lost_its_place(self) -> None:
        self.source.write_text("fn other() {}\nfn finds() { before(); log.sync(); }")
        self.call("tests/suite/mutants.py --check")
        for source, objection in (
            (SOURCE.replace("sync", "flush"), "not 0 times"),
            (SOURCE * 2, "not 2 times"),
            (SOURCE.replace("finds", "sees"), "there is no test finds"),
        ):
            self.source.write_text(source)
            self.assertIn(objection, self.call("tests/suite/mutants.py --check", status=1))
        self.assertFalse((self.root / "target").exists())
