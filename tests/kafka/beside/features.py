"""Groups, transactions, compaction, queues, searches, and the ways to copy records."""

import contextlib
import html
import json
import re
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from cases import expect
from side import Side

from .servers import CLIENT_MAX_S, Result
from .sites import FilledTopic, Input, Site, stopwatch
from .streams import consume_into_file, value_bytes

# The shortest one.
BACKUP_INTERVAL = "5s"


def until(what: str, holds: Callable[[], bool]) -> None:
    """Pauses between its looks, so that they take little from the work that is timed."""
    ends = time.monotonic() + CLIENT_MAX_S
    while not holds():
        if time.monotonic() > ends:
            raise TimeoutError(f"{what} did not end within {CLIENT_MAX_S} s")
        time.sleep(0.05)


def reading_in_group(site: Site, given: Input, read: Callable[[FilledTopic, str], Result]) -> Result:
    topic, group = site.filled(given), site.new_name()
    result = read(topic, group)
    expect(result["records"], topic.records)
    expect(sum(Side(site.servers.seeds).committed(group).values()), topic.records)
    return result | {"bytes": value_bytes(given)}


def group_read(site: Site, given: Input) -> Result:
    def read(topic: FilledTopic, group: str) -> Result:
        return site.servers.load("group-read", topic=topic.name, group=group, count=topic.records)

    return reading_in_group(site, given, read)


def group_read_with_cli(site: Site, given: Input) -> Result:
    return reading_in_group(
        site, given, lambda topic, group: consume_into_file(site, topic.name, "--group", group)
    )


def group_join(site: Site, given: Input) -> Result:
    with site.topic(given.partitions) as topic:
        site.until_quiet()
        sizes = {"partitions": given.partitions, "clients": given.clients}
        return site.servers.load("group-join", topic=topic, group=topic, **sizes)


def transactions(site: Site, given: Input) -> Result:
    with site.topic(given.partitions) as topic:
        site.until_quiet()
        sizes = {"partitions": given.partitions, "clients": given.clients, "count": given.records}
        result = site.servers.load(
            "transact", topic=topic, size=given.record_bytes, seconds=given.seconds, **sizes
        )
    expect(result["records"], result["written"])
    return result


def compaction(site: Site, given: Input) -> Result:
    with site.topic(1) as topic:
        site.fill(topic, given)
        site.until_quiet()
        result = site.servers.load("compact", topic=topic, count=given.records, keys=given.keys)
    expect(result["records"], given.keys)
    return result


def queue(site: Site, given: Input) -> Result:
    topic, group = site.filled(given), site.new_name()
    Side(site.servers.seeds).configure("group", group, {"share.auto.offset.reset": "earliest"})
    result = site.servers.load(
        "work", topic=topic.name, group=group, count=topic.records, clients=given.clients
    )
    expect(result["records"], topic.records)
    return result


def late_record(given: Input) -> int:
    """The number of the record that searches look for."""
    return given.records * 9 // 10


def late_time(site: Site, given: Input) -> tuple[str, int]:
    topic = site.filled(given)
    return topic.name, topic.first_ms + late_record(given)


def search_by_time(site: Site, given: Input) -> Result:
    topic, at_ms = late_time(site, given)
    result = site.servers.load("search", topic=topic, at_ms=at_ms)
    expect(result.pop("found_ms"), at_ms)
    return result


def search_by_time_with_cli(site: Site, given: Input) -> Result:
    topic, at_ms = late_time(site, given)
    output, result = site.command("consume", topic, f"--from=@{at_ms}", "--count=1", "--format=json")
    # Any partition may answer first.
    assert 0 <= json.loads(output)["timestamp_ms"] - at_ms < 20 * given.partitions, output[:200]
    return result


def shows_record(page: str, given: Input, number: int) -> bool:
    return f"key-{number % given.keys:08}" in page.partition('id="records"')[2].partition('id="more"')[0]


def search_by_time_in_console(site: Site, given: Input) -> Result:
    topic, at_ms = late_time(site, given)
    page, result = site.page(f"/records?topic={topic}&from=@{at_ms}")
    assert shows_record(page, given, late_record(given)), "the page lacks the record"
    return result


def search_by_key_in_console(site: Site, given: Input) -> Result:
    """One search has limits, so this follows the link to the next page until the record is there."""
    number, seconds = late_record(given), 0.0
    link = f"/records?topic={site.filled(given).name}&from=earliest&key=key-{number % given.keys:08}"
    while True:
        page, result = site.page(link)
        seconds += result["seconds"]
        if shows_record(page, given, number):
            return {"seconds": seconds}
        further = re.search(r'id="more"><a [^>]*href="([^"]*)"', page)
        assert further and seconds < CLIENT_MAX_S, "the search has ended without the record"
        link = html.unescape(further[1])


def read_in_console(site: Site, given: Input) -> Result:
    page, result = site.page(f"/records?topic={site.filled(given).name}")
    assert shows_record(page, given, given.records - 1), "the page lacks the newest record"
    return result


def export_and_import(site: Site, given: Input, timed: str) -> Result:
    """The import checks the export."""
    source = site.filled(given)
    with tempfile.TemporaryDirectory(dir=site.folder) as folder, site.topic(given.partitions) as topic:
        results = {
            verb: site.command("topic", verb, name, f"--file={folder}/export")[1]
            for verb, name in (("export", source.name), ("import", topic))
        }
        site.expect_written(topic, given, source.records)
    return results[timed] | {"bytes": value_bytes(given)}


@contextlib.contextmanager
def backed_up(site: Site, given: Input) -> Iterator[tuple[str, FilledTopic, Result]]:
    """Yields the flag for a store with the first backup of a cluster, and the time that the backup took."""
    with tempfile.TemporaryDirectory(dir=site.folder) as store:
        flag = f"--object-store={Path(store).as_uri()}"
        with site.another(flag) as original:
            topic = original.filled(given)

            def is_complete() -> bool:
                state = json.loads(original.cluster.plimsoll("cluster", "object-store", "--output=json"))
                return bool(state["backup_complete_ms"])

            with stopwatch() as result:
                original.cluster.plimsoll("cluster", "object-store", "--backup-interval", BACKUP_INTERVAL)
                until("the backup", is_complete)
        stored = sum(file.stat().st_size for file in Path(store).rglob("*") if file.is_file())
        assert stored >= value_bytes(given), f"the store has only {stored} bytes"
        yield flag, topic, result


def backup(site: Site, given: Input) -> Result:
    with backed_up(site, given) as (_, _, result):
        return result


def recovery(site: Site, given: Input) -> Result:
    with (
        backed_up(site, given) as (store, topic, _),
        site.another(store, "--await-recovery", "--object-store-read-only") as new,
    ):
        _, result = new.command("cluster", "recover", "--wait")
        expect(new.servers.load("consume", topic=topic.name, count=topic.records)["records"], topic.records)
    return result


def mirror(site: Site, given: Input) -> Result:
    """Copies a topic from this cluster, through Kafka's protocol, to a new one."""
    with site.topic(given.partitions) as name, site.another() as target:
        topic, source = site.fill(name, given), ["--from", site.servers.seeds, "--topics", name]

        def is_complete() -> bool:
            assert process.poll() is None, (target.folder / "commands.log").read_text()[-2000:]
            with contextlib.suppress(RuntimeError):
                last_offsets, _ = target.command(
                    "consume", name, "--from=-1", "--until-end", r"--format=%o\n"
                )
                return sum(int(offset) + 1 for offset in last_offsets.split()) == topic.records
            return False

        with stopwatch() as result, target.started("mirror", "run", *source) as process:
            until("the copy", is_complete)
        target.command("mirror", "verify", *source)
    return result
