"""The questions of operators. In their cluster, `topic-0` is the largest topic, and `group-0` reads it."""

import dataclasses
import subprocess

from cases import expect
from oracle import apache

from .servers import CLIENT_MAX_S, Result
from .sites import Input, Site, stopwatch


def populate(site: Site, given: Input) -> None:
    if not site.is_populated:
        site.is_populated = True
        site.servers.load("populate", topics=given.topics, partitions=given.partitions, groups=given.groups)
        site.until_quiet()


def expect_text(output: str, wanted: str, given: Input) -> None:
    """`wanted` may name the last `{topic}`, the last `{group}`, and the last `{partition}` of `topic-0`."""
    last = {"topic": f"topic-{given.topics - 1}", "group": f"group-{given.groups - 1}"}
    text = wanted.format(partition=given.partitions - 1, **last)
    assert text in output, f"'{text}' is not in: {output[-500:]}"


def request(site: Site, given: Input, question: str, counts: str) -> Result:
    """`counts` is the field of the input that must equal the number of things in the answer."""
    populate(site, given)
    result = site.servers.load("ask", question=question, topic="topic-0", group="group-0")
    expect(result["found"], getattr(given, counts))
    return result


def command(site: Site, given: Input, ours: str, kafkas: str, wanted: str) -> Result:
    """Kafka's side runs its own tool, which includes the start of a JVM."""
    populate(site, given)
    if site.is_kafka:
        tool, *words = kafkas.split()
        java = [*apache.JAVA, "-cp", apache.class_path(site.builds, "kafka-tools")]
        line = [*java, f"org.apache.kafka.tools.{tool}", "--bootstrap-server", site.servers.seeds, *words]
        with stopwatch() as result:
            output = subprocess.run(
                line, capture_output=True, text=True, timeout=CLIENT_MAX_S, check=True
            ).stdout
    else:
        output, result = site.command(*ours.split())
    expect_text(output, wanted, given)
    return result


def page(site: Site, given: Input, link: str, wanted: str) -> Result:
    populate(site, given)
    output, result = site.page(link)
    expect_text(output, wanted, given)
    return result


def create_topic(site: Site, given: Input) -> Result:
    """Until each of 10 new partitions has taken a record."""
    populate(site, given)
    topic = site.new_name()
    result = site.servers.load("create", topic=topic, partitions=10)
    site.servers.load("delete", topic=topic)
    return result


def restart(site: Site, given: Input) -> Result:
    """From the start of a killed node until a consumer has read each partition of the largest topic."""
    populate(site, given)
    site.cluster.kill("spu-1")
    with stopwatch() as result:
        site.cluster.start_node(0)
        output = site.cluster.plimsoll(
            "consume", "topic-0", f"--count={given.partitions}", limit_s=CLIENT_MAX_S
        )
    site.servers = dataclasses.replace(site.servers, processes=list(site.cluster.running.values()))
    expect(len(output.split()), given.partitions)
    return result
