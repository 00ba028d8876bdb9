"""Writing and reading records, through each interface."""

import contextlib
import json
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from cases import expect

from .processor import cores_at_most, metered, thread_times
from .servers import CLIENT_MAX_S, Result
from .sites import Input, Site

# One pass through a topic takes so little processor time that the ticks of /proc/stat would blur it.
READ_PASSES = 3


def produce(site: Site, given: Input, syncs: str = "never") -> Result:
    """Ends after the records or after the seconds of the input, whichever comes first."""
    with site.topic(given.partitions, syncs) as topic:
        with metered(site) as cost:
            result = site.servers.load(
                "produce", topic=topic, seconds=given.seconds, **given.producer_flags()
            )
        site.expect_written(topic, given, result["records"])
    return result | cost


def sdk_bench(site: Site, given: Input, *flags: str) -> Result:
    with site.topic(given.partitions) as topic:
        sizes = [f"--records={given.records}", f"--size={given.record_bytes}", f"--keys={given.keys}"]
        with metered(site) as cost:
            output, _ = site.command("bench", "produce", topic, *sizes, *flags, "--output=json")
        site.expect_written(topic, given, given.records)
    summary = json.loads(output)
    delays = {"p50_us": summary["latency_p50_us"], "p99_us": summary["latency_p99_us"]}
    return {"seconds": summary["elapsed_ms"] / 1000, "bytes": value_bytes(given), **delays, **cost}


def latency_with_sdk(site: Site, given: Input) -> Result:
    return sdk_bench(site, given, f"--rate={given.rate}")


def produce_with_cli(site: Site, given: Input) -> Result:
    file, value = site.folder / "lines", "v" * given.record_bytes
    with file.open("w") as lines:
        lines.writelines(f"key-{number:08}:{value}\n" for number in range(given.records))
    with site.topic(given.partitions) as topic:
        with metered(site) as cost:
            _, result = site.command("produce", topic, f"--file={file}", "--key-separator=:")
        site.expect_written(topic, given, given.records)
    file.unlink()
    return result | cost | {"bytes": value_bytes(given)}


def value_bytes(given: Input) -> int:
    return given.records * given.record_bytes


def reading(site: Site, given: Input, read_once: Callable[[str, int], Result]) -> Result:
    """`read_once` gets the topic and the number of its records. Returns the mean of several passes."""
    topic = site.filled(given)
    count = READ_PASSES if site.is_timed else 1
    with metered(site) as cost:
        passes = [read_once(topic.name, topic.records) for _ in range(count)]
    expect({one["records"] for one in passes}, {topic.records})
    sums = cost | {"seconds": sum(one["seconds"] for one in passes)}
    return {name: total / count for name, total in sums.items()} | {"bytes": value_bytes(given)}


def read(site: Site, given: Input) -> Result:
    return reading(
        site, given, lambda topic, records: site.servers.load("consume", topic=topic, count=records)
    )


def read_with_sdk(site: Site, given: Input) -> Result:
    def read_once(topic: str, _records: int) -> Result:
        summary = json.loads(site.command("bench", "consume", topic, "--output=json")[0])
        return {"records": summary["records"], "seconds": summary["elapsed_ms"] / 1000}

    return reading(site, given, read_once)


def consume_into_file(site: Site, topic: str, *flags: str) -> Result:
    """A pipe into Python would be slower than the command."""
    with (site.folder / "consumed").open("w+b") as file:
        result = site.command_into(file, "consume", topic, "--until-end", *flags)
        file.seek(0)
        result["records"] = sum(part.count(b"\n") for part in iter(lambda: file.read(1 << 20), b""))
        file.truncate(0)
    return result


def read_with_cli(site: Site, given: Input) -> Result:
    topic = site.filled(given)
    result = consume_into_file(site, topic.name)
    expect(result["records"], topic.records)
    return result | {"bytes": value_bytes(given)}


def latency(site: Site, given: Input, syncs: str = "never") -> Result:
    with site.topic(given.partitions, syncs) as topic:
        site.until_quiet()
        result = site.servers.load("latency", topic=topic, rate=given.rate, seconds=given.seconds)
        site.expect_written(topic, given, result["records"])
    return result


def memory(site: Site, _given: Input) -> Result:
    return {"resident_mib": site.servers.resident_mib()}


def cores(site: Site, given: Input, mode: str) -> Result:
    """Each client has a topic of its own. Only shares count, so two cores are enough to measure."""
    flags = given.producer_flags() | {"seconds": given.seconds, "rate": given.rate}

    def together(mode: str, flags_of_each: Sequence[dict[str, object]]) -> list[Result]:
        with ThreadPoolExecutor(given.clients) as pool:
            return list(pool.map(lambda own: site.servers.load(mode, **own), flags_of_each))

    with contextlib.ExitStack() as stack:
        topics = [stack.enter_context(site.topic(given.partitions)) for _ in range(given.clients)]
        loads = [flags | {"topic": topic} for topic in topics]
        if mode == "consume":
            together("produce", [own | {"seconds": CLIENT_MAX_S} for own in loads])
            loads = [own | {"count": given.records + given.partitions} for own in loads]
        site.until_quiet()
        before = thread_times(site)
        results = together(mode, loads)
        times = thread_times(site) - before
        for topic, result in zip(topics, results, strict=True):
            site.expect_written(
                topic, given, result["records"] - (given.partitions if mode == "consume" else 0)
            )
    return cores_at_most(times)
