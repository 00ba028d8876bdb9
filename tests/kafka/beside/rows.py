"""The rows of the table. A name such as `features/produce/sdk/large` is a path of words that choose rows."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from . import features, operators, streams
from .drill import drill
from .servers import Result
from .sites import LARGE_BATCH, Input, Setup, Site

Measurement = Callable[[Site, Input], Result]


@dataclass(frozen=True)
class Figure:
    unit: str
    of: Callable[[Result], float]


MS = Figure("ms", lambda it: it["seconds"] * 1000)
RATE = Figure("MiB/s", lambda it: it["bytes"] / 2**20 / max(it["seconds"], 0.001))
RATE_AND_COST = (RATE, Figure("processor s/GiB", lambda it: it["processor_s"] / it["bytes"] * 2**30))
DELAYS = (Figure("p50 ms", lambda it: it["p50_us"] / 1000), Figure("p99 ms", lambda it: it["p99_us"] / 1000))
COMMITS = Figure("commits/s", lambda it: it["commits"] / it["seconds"])
CORES = Figure("cores at most", lambda it: it["cores"])
MEMORY = Figure("resident MiB", lambda it: it["resident_mib"])
SURVIVAL = (
    Figure("acknowledged", lambda it: it["acked"]),
    Figure("servers ended", lambda it: it["servers_ended"]),
)


@dataclass(frozen=True)
class Row:
    name: str
    setup: Setup
    measure: Measurement
    given: Input
    # The input in words. It may name fields of `given`.
    about: str
    figures: Sequence[Figure]
    # True if Apache Kafka can do the same.
    has_kafka: bool = True
    # False if a run does not make Kafka's brokers any warmer.
    warms_kafka: bool = True


ONE_NODE = Setup("one node", warm_s=40)
THREE_NODES = Setup("three nodes", nodes=3, warm_s=40)
TLS = Setup("TLS", warm_s=10, has_tls=True)
# By default, Kafka's cleaner looks for work only every 15 s.
FEATURES = Setup("features", warm_s=20, kafka_settings={"log.cleaner.backoff.ms": 50})
DRILL = Setup("small disks", nodes=3, warm_s=0, disk_mib=256)

RECORDS = 512 << 10
STREAMS = {
    "1": (Input(1, RECORDS, batch_bytes=LARGE_BATCH), "1 partition, batches of 1 MB"),
    "12": (Input(12, RECORDS), "12 partitions, batches of 16 KiB"),
    "500": (Input(500, RECORDS), "500 partitions, batches of 16 KiB"),
    "lz4": (Input(12, RECORDS, batch_bytes=LARGE_BATCH, codec="lz4"), "12 partitions, lz4"),
}
PACED = "{rate:,} single records a second, {partitions} partitions"


def comparison(prefix: str, setup: Setup, syncs: str, writes: str, reads: str, delays: str) -> Iterator[Row]:
    """The last three arguments list keys of `STREAMS`, and for delays numbers of partitions."""
    for key in writes.split():
        measure = partial(streams.produce, syncs=syncs)
        # While it syncs each batch, Kafka mostly waits.
        warms = syncs != "always"
        yield Row(f"{prefix}/produce/{key}", setup, measure, *STREAMS[key], RATE_AND_COST, warms_kafka=warms)
    for key in reads.split():
        yield Row(f"{prefix}/read/{key}", setup, streams.read, *STREAMS[key], RATE_AND_COST)
    for key in delays.split():
        given = Input(int(key), rate=5000)
        yield Row(
            f"{prefix}/latency/{key}", setup, partial(streams.latency, syncs=syncs), given, PACED, DELAYS
        )


def memory(prefix: str, setup: Setup) -> Row:
    return Row(
        f"{prefix}/memory", setup, streams.memory, Input(), "all servers, after the rows above", [MEMORY]
    )


def cores() -> Iterator[Row]:
    busy = Input(12, RECORDS // 8, clients=8, seconds=3)
    for name, mode, given, about in (
        ("produce", "produce", busy, "batches of 16 KiB"),
        ("read", "consume", busy, "batches of 16 KiB"),
        ("lz4", "produce", replace(busy, batch_bytes=LARGE_BATCH, codec="lz4"), "lz4"),
        (
            "latency",
            "latency",
            Input(3, clients=8, rate=500),
            "{rate} single records a second each, with readers",
        ),
    ):
        measure = partial(streams.cores, mode=mode)
        yield Row(
            f"compare/cores/{name}",
            ONE_NODE,
            measure,
            given,
            "{clients} clients, " + about,
            [CORES],
            warms_kafka=False,
        )


@dataclass(frozen=True)
class Feature:
    """Makes a small and a large row for each interface."""

    name: str
    interfaces: Mapping[str, Measurement]
    small: Input = Input(1, 1000, seconds=60)  # noqa: RUF009 (it is frozen)
    large: Input = Input(24, 300_000, seconds=60)  # noqa: RUF009
    about: str = "{records:,} records, {partitions} partitions"
    small_figures: Sequence[Figure] = (MS,)
    large_figures: Sequence[Figure] = (MS,)

    def rows(self) -> Iterator[Row]:
        for interface, measure in self.interfaces.items():
            for size, given, figures in (
                ("small", self.small, self.small_figures),
                ("large", self.large, self.large_figures),
            ):
                name = f"features/{self.name}/{interface}/{size}"
                yield Row(name, FEATURES, measure, given, self.about, figures, has_kafka=interface == "kafka")


FEATURE_LIST = (
    Feature(
        "produce",
        {"kafka": streams.produce, "sdk": streams.sdk_bench, "cli": streams.produce_with_cli},
        large_figures=[RATE],
    ),
    Feature(
        "read",
        {"kafka": streams.read, "sdk": streams.read_with_sdk, "cli": streams.read_with_cli},
        large_figures=[RATE],
    ),
    Feature("newest-records", {"console": features.read_in_console}),
    Feature(
        "acknowledge",
        {"sdk": streams.latency_with_sdk},
        Input(1, 5000, rate=5000),
        Input(100, 50_000, rate=50_000),
        PACED,
        DELAYS,
        DELAYS,
    ),
    Feature(
        "group-read",
        {"kafka": features.group_read, "cli": features.group_read_with_cli},
        large_figures=[RATE],
    ),
    Feature(
        "group-join",
        {"kafka": features.group_join},
        Input(4, clients=2),
        Input(300, clients=50),
        "{clients} members, {partitions} partitions",
    ),
    Feature(
        "transactions",
        {"kafka": features.transactions},
        Input(3, 10, record_bytes=100),
        Input(50, 200, record_bytes=100, clients=8),
        "{clients} producers, {records} records of 100 bytes in {partitions} partitions",
        [COMMITS],
        [COMMITS],
    ),
    Feature(
        "compaction",
        {"kafka": features.compaction},
        Input(1, 10_000, record_bytes=100, keys=1000),
        Input(1, 1_500_000, record_bytes=100, keys=300_000),
        "{records:,} records of 100 bytes, {keys:,} keys",
    ),
    Feature(
        "queue",
        {"kafka": features.queue},
        large=Input(24, 300_000, clients=20, seconds=60),
        about="{records:,} records, {partitions} partitions, {clients} workers",
        large_figures=[RATE],
    ),
    Feature(
        "search-by-time",
        {
            "kafka": features.search_by_time,
            "cli": features.search_by_time_with_cli,
            "console": features.search_by_time_in_console,
        },
    ),
    Feature("search-by-key", {"console": features.search_by_key_in_console}),
    Feature("export", {"cli": partial(features.export_and_import, timed="export")}, large_figures=[RATE]),
    Feature("import", {"cli": partial(features.export_and_import, timed="import")}, large_figures=[RATE]),
    Feature("backup", {"cli": features.backup}),
    Feature("recovery", {"cli": features.recovery}),
    Feature("mirror", {"cli": features.mirror}),
)

# The question for `load ask`, and the field of the input that counts the things in its answer.
REQUESTS = {
    "topic-list": ("topics", "topics"),
    "topic-describe": ("topic", "partitions"),
    "group-list": ("groups", "groups"),
    "group-describe": ("lag", "partitions"),
    "disk": ("disk", "partitions"),
}
GROUP_TOOL = "consumer.group.ConsumerGroupCommand"
# Our command, that of Kafka if it has one, and a text that their outputs must have.
COMMANDS = {
    "health": ("health", "", "OK"),
    "status": ("cluster status", "", "online"),
    "topic-list": ("topic list", "TopicCommand --list", "{topic}"),
    "topic-describe": ("topic describe topic-0", "TopicCommand --describe --topic topic-0", "{partition}"),
    "partition-list": ("partition list", "", "{topic}"),
    "group-list": ("group list", f"{GROUP_TOOL} --list", "{group}"),
    "group-describe": ("group describe group-0", f"{GROUP_TOOL} --describe --group group-0", "{partition}"),
    "disk": ("disk", "LogDirsCommand --describe", "topic-0"),
    "metrics": ("cluster metrics", "", "plimsoll_"),
}
# The link, and a text that the page must have.
PAGES = {
    "health": ("/", "/volume?"),
    "status": ("/cluster", "online"),
    "topic-list": ("/topics", "topic-0"),
    "topic-describe": ("/topic?name=topic-0", "topic-0"),
    "group-list": ("/groups", "group-0"),
    "group-describe": ("/group?name=group-0", "topic-0"),
}


def of_operators(size: str, given: Input, about: str) -> Iterator[Row]:
    setup = Setup(f"operators, {size}", warm_s=3)

    def row(name: str, measure: Measurement, *, has_kafka: bool, warms_kafka: bool = False) -> Row:
        return Row(f"operators/{name}/{size}", setup, measure, given, about, [MS], has_kafka, warms_kafka)

    for name, (question, counts) in REQUESTS.items():
        measure = partial(operators.request, question=question, counts=counts)
        yield row(f"{name}/kafka", measure, has_kafka=True, warms_kafka=True)
    for name, (ours, kafkas, wanted) in COMMANDS.items():
        measure = partial(operators.command, ours=ours, kafkas=kafkas, wanted=wanted)
        yield row(f"{name}/cli", measure, has_kafka=bool(kafkas))
    for name, (link, wanted) in PAGES.items():
        yield row(f"{name}/console", partial(operators.page, link=link, wanted=wanted), has_kafka=False)
    yield row("topic-create/kafka", operators.create_topic, has_kafka=True)
    yield row("restart/cli", operators.restart, has_kafka=False)


ROWS = (
    *comparison("compare/no-syncs", ONE_NODE, "never", "1 12 500 lz4", "1 12 500", "1 100"),
    *comparison("compare/defaults", ONE_NODE, "default", "1 12 500", "", "1"),
    *comparison("compare/both-sync", ONE_NODE, "always", "1 12 500", "", "1"),
    memory("compare/no-syncs", ONE_NODE),
    *cores(),
    *comparison("compare/three-nodes", THREE_NODES, "default", "1 12 500", "1 500", "1"),
    memory("compare/three-nodes", THREE_NODES),
    *comparison("tls", TLS, "never", "12", "12", ""),
    *(row for feature in FEATURE_LIST for row in feature.rows()),
    *of_operators("small", Input(10, topics=10, groups=2), "100 partitions"),
    *of_operators("large", Input(1000, topics=901, groups=500), "10,000 partitions"),
)
# It needs root, and takes three minutes.
ON_REQUEST = (
    Row(
        "drill", DRILL, drill, Input(6, rate=500, seconds=55), "27,500 records; disks full for 20 s", SURVIVAL
    ),
)
