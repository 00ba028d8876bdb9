"""The share consumers of Java and librdkafka, and Kafka's tools."""

from contextlib import closing

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

from applications.downloads import java
from applications.program import running
from cases import WAIT_S, expect, until
from oracle.apache import class_path
from secured import PASSWORD, SecuredCluster
from testbed.cluster import ADMIN
from tools import Tools

from .shop import JOBS, Shop, settle


def java_renews_a_lock_and_outlives_each_node(it: Shop) -> None:
    it.begin(3, {"share.record.lock.duration.ms": "4000"})
    with running([*java(it.builds), "Worker", it.cluster.servers, "9000"], it.cluster.folder) as program:
        program.until("three records", lambda: len(program.events("done")) == 3)
        expect(program.lines(), [f"done {offset} 1" for offset in range(3)])
        for node in range(2):
            it.side.write(JOBS, range(100))
            it.cluster.kill(f"spu-{node + 1}")
            it.cluster.start_node(node)
            it.cluster.wait_until_online()
        program.until("all records", lambda: len({one[1] for one in program.events("done", "unsure")}) == 203)
        done = [one[1] for one in program.events("done")]
        expect(len(done), len(set(done)))


def librdkafka_accepts_releases_and_rejects(it: Shop) -> None:
    it.begin(3)
    verdicts, seen = [AcknowledgeType.RELEASE, AcknowledgeType.REJECT, AcknowledgeType.ACCEPT], []
    with closing(
        ShareConsumer(it.side.settings | {"group.id": JOBS, "share.acknowledgement.mode": "explicit"})
    ) as worker:

        def is_done() -> bool:
            for record in worker.poll(0.2):
                seen.append((record.offset(), record.delivery_count()))
                worker.acknowledge(record, verdicts[record.offset()])
            assert not any(worker.commit_sync(WAIT_S).values())
            return it.start() == 3

        worker.subscribe([JOBS])
        until("the end", is_done)
    expect(sorted(seen), [*((0, count) for count in range(1, 6)), (1, 1), (2, 1)])


def a_worker_needs_the_group_and_the_topic(it: Shop) -> None:
    with SecuredCluster(it.cluster.binary, it.cluster.folder / "secured") as cluster:

        def first_answer() -> object:
            with closing(
                ShareConsumer(cluster.login("worker") | {"group.id": JOBS, "log_level": 0})
            ) as worker:
                worker.subscribe([JOBS])
                try:
                    return [record.value() for record in worker.poll(WAIT_S)]
                except KafkaException as error:
                    return error.args[0].name()

        cluster.plimsoll("acl", "add", "--user", ADMIN, "--allow", "admin")
        cluster.plimsoll("user", "create", "worker", stdin=PASSWORD)
        cluster.plimsoll("topic", "create", JOBS)
        cluster.plimsoll("produce", JOBS, stdin="job")
        cluster.plimsoll("group", "set", JOBS, "share.auto.offset.reset=earliest")
        for kind, allowed, answer in (
            ("--topic", "describe", "GROUP_AUTHORIZATION_FAILED"),
            ("--group", "group", "TOPIC_AUTHORIZATION_FAILED"),
            ("--topic", "consume", [b"job"]),
        ):
            cluster.plimsoll("acl", "add", "--user", "worker", kind, JOBS, "--allow", allowed)
            expect(first_answer(), answer)


def the_tools_of_kafka_show_reset_and_delete(it: Shop) -> None:
    it.begin(9, {"share.session.timeout.ms": "60000"})
    tools, worker = Tools(it.cluster, class_path(it.builds, "kafka-tools")), it.worker()
    expect(settle(worker, worker.take()[:2]), 0)
    tools.run("share-groups --describe --members --verbose --group jobs", "jobs:0")
    worker.leave()
    tools.run("share-groups --list --state", r"jobs +Empty")
    tools.run("share-groups --describe --group jobs", r"jobs +jobs +0 +2 +7")
    tools.run("configs --describe --group jobs", "share.auto.offset.reset=earliest")
    tools.run("share-groups --reset-offsets --group jobs --topic jobs --to-latest --execute")
    expect(it.start(), 9)
    tools.run("share-groups --delete --group jobs", "successful")
    expect(it.start(), -1)


CASES = [
    java_renews_a_lock_and_outlives_each_node,
    librdkafka_accepts_releases_and_rejects,
    a_worker_needs_the_group_and_the_topic,
    the_tools_of_kafka_show_reset_and_delete,
]
