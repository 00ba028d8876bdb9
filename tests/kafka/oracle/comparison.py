"""Runs the probes, and judges their answers."""

import os
from collections import Counter
from pathlib import Path

from testbed.cluster import Cluster

from . import (
    access,
    admin,
    answers,
    compression,
    consumers,
    coordinators,
    defaults,
    differences,
    discovery,
    groups,
    offsets_topic,
    producers,
    queues,
    records,
    topics,
    transactions,
)
from .answers import Answers
from .apache import VERSION, apache_kafka
from .session import Session, Versions, until, versions_of

RECORDED = Path(__file__).with_name("answers.txt")
# With these variables set to 1, a run corrects the file instead of failing.
WRITE_ANSWERS, WRITE_PAGE = "PLIMSOLL_WRITE_EXPECTED", "PLIMSOLL_WRITE_DOCS"


def probe(addresses: list[str], versions: Versions, cluster: Cluster | None = None) -> Answers:
    session = Session(addresses, versions)
    try:
        until("both nodes", lambda: len(session.ask("Metadata", {"topics": []})["brokers"]) == len(addresses))
        for run in (*topics.PROBES, *admin.PROBES, *records.PROBES, *producers.PROBES, *groups.PROBES):
            run(session)
        for run in (
            *consumers.PROBES,
            *transactions.PROBES,
            *compression.PROBES,
            *discovery.PROBES,
            *offsets_topic.PROBES,
            *defaults.PROBES,
            *queues.PROBES,
        ):
            run(session)
        # These come last, because they leave all groups on one node.
        coordinators.probe_moves(session, cluster)
    finally:
        session.close()
    return session.answers


def judge(name: str, complaints: list[str]) -> Counter[str]:
    outcome = "failed" if complaints else "passed"
    print("\n  ".join([f"{outcome:18}oracle: {name}", *complaints]), flush=True)
    return Counter([outcome])


def run_oracle(binary: Path, folder: Path) -> Counter[str]:
    """Compares Plimsoll with the recorded answers of Apache Kafka."""
    with Cluster(binary, folder, nodes=2, auto_create=False) as cluster:
        ours = probe(cluster.kafka, versions_of(cluster.kafka[0]), cluster)
        with access.plimsoll(binary, folder / "access") as secured:
            ours |= access.probe(secured, versions_of(cluster.kafka[0]))
    theirs, known = answers.read(RECORDED) | answers.read(access.RECORDED), differences.listed()
    alike = sum(theirs.get(key) == fields for key, fields in ours.items())
    found = differences.complaints(differences.compare(theirs, ours), known)
    outcomes = judge(f"{alike} of {len(ours)} answers are Apache Kafka's; the others are listed", found)
    page = differences.page_with(known)
    if os.environ.get(WRITE_PAGE) == "1":
        differences.PAGE.write_text(page)
    stale = [f"{WRITE_PAGE}=1 corrects it"] if differences.PAGE.read_text() != page else []
    return outcomes + judge("docs/reference/kafka.md has the list of differences", stale)


def run_apache_kafka(binary: Path, builds: Path, folder: Path) -> Counter[str]:
    """Checks that the recorded answers are those of Apache Kafka, at all versions that Plimsoll offers."""
    folder.mkdir()
    with Cluster(binary, folder / "plimsoll", nodes=1) as cluster:
        versions = versions_of(cluster.kafka[0])
    with apache_kafka(builds, folder / "apache") as addresses:
        live = probe(addresses, versions)
    with access.apache_kafka(builds, folder / "access") as secured:
        of_access = access.probe(secured, versions)
    if os.environ.get(WRITE_ANSWERS) == "1":
        command = f"{WRITE_ANSWERS}=1 scripts/kafka-clients apache-kafka"
        head = f"Answers of Apache Kafka {VERSION}. `{command}` records them."
        answers.write(RECORDED, head, live)
        answers.write(access.RECORDED, head, of_access)
    recorded = answers.read(RECORDED) | answers.read(access.RECORDED)
    changed = [f"live / recorded: {one}" for one in differences.compare(live | of_access, recorded)]
    return judge(f"the recorded answers are those of Apache Kafka {VERSION}", changed)
