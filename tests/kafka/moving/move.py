"""The commands of the mirror, for the topics of one case."""

import contextlib
import dataclasses
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from cases import WAIT_S, expect, until
from side import Side, shown
from testbed.cluster import Cluster


@dataclasses.dataclass(frozen=True)
class Move:
    """The names of its topics begin with `topic`."""

    source: Side
    cluster: Cluster
    here: Side
    builds: Path
    topic: str
    # The flags that lead to the source, unless it takes its first address.
    way: tuple[str, ...] = ()

    def words(self, command: str, *flags: str) -> list[str]:
        way = () if "--force" in flags else self.way or ("--from", self.source.addresses[0])
        chosen = () if command == "status" else (*way, "--topics", f"{self.topic}.*")
        return ["mirror", command, *chosen, *flags]

    def outcome(self, command: str, *flags: str) -> tuple[int, str]:
        """The exit code and the document, also of a command that fails for a shortfall."""
        words = [str(self.cluster.binary), *self.words(command, *flags), "-o", "json"]
        done = subprocess.run(
            words, capture_output=True, text=True, timeout=2 * WAIT_S, env=self.cluster.environment
        )
        assert done.stdout, done.stderr
        return done.returncode, done.stdout

    def shortfalls(self, command: str, *flags: str) -> tuple[int, set[str]]:
        """The exit code, and the ids of the open shortfalls."""
        code, document = self.outcome(command, *flags)
        found = json.loads(document)["shortfalls"]
        return code, {
            it["id"]
            for it in found
            if it.get("state") in ("lasting", "passing") or it.get("is_accepted") is False
        }

    def ask(self, command: str, *flags: str) -> Any:  # noqa: ANN401
        return shown(self.cluster, *self.words(command, *flags))

    def recopy(self) -> list[tuple[Any, ...]]:
        """Returns the records that the command has saved."""
        [done] = self.ask("recopy", "--save-in", str(self.cluster.folder))["topics"]
        if not done["saved_in"]:
            return []
        name = f"saved-{self.topic}"
        self.here.create(name, 1)
        self.cluster.plimsoll("topic", "import", name, "--file", done["saved_in"])
        saved = self.here.contents(name)
        self.cluster.plimsoll("topic", "delete", name)
        expect(len(saved), done["only_here"])
        return saved

    def begin(self, records: int, settings: dict[str, str] | None = None) -> None:
        self.source.create(self.topic, 1, settings)
        self.source.write(self.topic, range(records))

    @contextlib.contextmanager
    def running(self, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
        """Ends the mirror with SIGKILL."""
        command = [str(self.cluster.binary), *self.words("run", "--interval=300ms", *flags)]
        with (
            (self.cluster.folder / f"{self.topic[:100]}.log").open("ab") as log,
            subprocess.Popen(command, stdout=log, stderr=log, env=self.cluster.environment) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    def status(self) -> dict[str, Any]:
        topics = json.loads(self.outcome("status")[1])["topics"]
        return next((it for it in topics if it["topic"] == self.topic), {})

    def has_alert(self) -> bool:
        """An alert that has fired stays in the list for a while after its end."""
        alerts = shown(self.cluster, "alert", "list")["alerts"]
        return any(it["code"] == "MIRROR_BEHIND" and it["state"] != "resolved" for it in alerts)

    def await_copy(self) -> None:
        """Waits until the copy has all records and commits from before this call.

        It waits as long as the copy makes progress, so that a slow machine is no failure.
        """
        began, copied = time.monotonic(), None

        def has_moved() -> bool:
            ends = self.here.ends(self.topic)
            return ends != copied or ends == self.source.ends(self.topic)

        def is_complete() -> bool:
            waited_ms = (time.monotonic() - began) * 1000
            age_ms = self.status()["complete_age_ms"]
            return age_ms is not None and age_ms < waited_ms

        while (copied := self.here.ends(self.topic)) != self.source.ends(self.topic):
            until("progress of the copy", has_moved)
        until("a round that began after this call", is_complete)

    def copy_once(self, *flags: str) -> None:
        with self.running(*flags):
            self.await_copy()

    def await_stop(self, why: str) -> None:
        until("the stop", lambda: self.status().get("stopped_partitions") == 1)
        assert why in self.status()["problem"], self.status()

    def expect_equal(self) -> None:
        theirs = self.source.contents(self.topic)
        expect(self.here.contents(self.topic), theirs)
        expect(self.ask("verify")["records"], len(theirs))

    def refuses(self, command: str, why: str, *flags: str) -> None:
        fails(why, lambda: self.ask(command, *flags))

    @contextlib.contextmanager
    def elsewhere(self, **options: Any) -> Iterator["Move"]:  # noqa: ANN401
        """The same move into a new cluster with one node."""
        options = {"byte_limit": 256 << 20} | options
        with Cluster(
            self.cluster.binary, self.cluster.folder / self.topic, 1, auto_create=False, **options
        ) as cluster:
            yield dataclasses.replace(self, cluster=cluster, here=Side(cluster.servers))


def fails(why: str, call: Callable[[], object]) -> None:
    try:
        said = f"it has worked: {call()}"
    except (RuntimeError, AssertionError) as error:
        if why in (said := str(error)):
            return
    raise AssertionError(f"no failure with '{why}': {said}")
