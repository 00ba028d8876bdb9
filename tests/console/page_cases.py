"""The cases in which a page must show the right figure or cause."""

import re
from pathlib import Path

from confluent_kafka import Producer

from browser import ENTER, until
from cases import case, shots_at_both_widths
from rig import Rig
from testbed.disks import fill

KIB_RECORD = "x" * 1023 + "\n"


def fill_to_reclaim(rig: Rig, disk: Path, spu: int) -> None:
    def marks() -> dict[str, int] | None:
        found: dict[str, int] = rig.json(f"disk --spu {spu}")["volumes"][0]["marks"]
        return found if found["reclaim_enter_bytes"] else None

    known = until("the marks", marks)
    fill(disk, (known["reclaim_enter_bytes"] + known["throttle_enter_bytes"]) // 2)


def begins_with_findings(rig: Rig, *words: str) -> None:
    for word in words:
        rig.browser.wait("#title + #findings", word)


def leader_of(rig: Rig, topic: str, partition: int) -> int:
    return int(rig.json(f"topic describe {topic}")["topic"]["partitions"][partition]["leader"])


@case
def a_foreign_file_is_named_and_an_idle_topic_is_not(rig: Rig) -> None:
    page, disk = rig.browser, rig.dir / "spu-1"
    rig.disk(disk, 256)
    rig.start()
    rig.run("topic create idle")
    rig.run("produce idle", stdin=KIB_RECORD * 20_000)
    fill(disk)
    page.open(rig.url)
    page.wait("#verdict", "The disk of node 1 is full.")
    page.wait("#findings .cause", "Other programs' files")
    assert "idle" not in page.text("#findings .cause") + page.text("#disks")
    shots_at_both_widths(rig, "foreign-overview")
    page.follow("Make room")
    begins_with_findings(rig, "DISK_FULL", "Other programs' files")
    assert page.text("#remedies td").startswith("Remove other programs' files")
    assert "Bytes" not in page.text("#state") and page.text("#findings pre").startswith("du ")
    shots_at_both_widths(rig, "foreign-disk")
    page.open(f"{rig.url}/topic?name=idle")
    begins_with_findings(rig, "The disk of node 1 is full.", "refused")
    shots_at_both_widths(rig, "foreign-topic")


@case
def the_pages_of_a_refused_topic_and_of_its_disk_name_the_writer(rig: Rig) -> None:
    page = rig.browser
    rig.disk(rig.dir / "spu-1", 128)
    rig.start()
    rig.run("topic create orders clicks")
    rig.feed("orders", "order", 1000, 5)
    rig.feed("clicks", "x" * 4095, 32_000, 2000)
    for url in (f"{rig.url}/topic?name=clicks", rig.volume_page(1)):
        page.open(url)
        begins_with_findings(rig, "TOPIC_FILLS_DISK", "clicks", "127.0.0.1")
    page.wait("#size-clicks", "refused")
    shots_at_both_widths(rig, "flood-disk")
    page.open(f"{rig.url}/topic?name=orders")
    assert "TOPIC_FILLS_DISK" not in page.text()


@case
def a_dead_node_comes_before_a_disk_at_reclaim(rig: Rig) -> None:
    page, disk = rig.browser, rig.dir / "spu-2"
    rig.disk(disk, 256)
    rig.start(spus=3)
    rig.run("topic create orders --partitions 3")
    fill_to_reclaim(rig, disk, 2)
    page.open(rig.url)
    page.wait("#verdict", "The disk of node 2")
    rig.cluster.kill("spu-3")
    page.wait("#verdict", "Node 3 is offline.")
    assert "node 2" not in page.text("#verdict") and "node 2" in page.text("#findings")
    assert page.text(".level").count("old: ") == 1
    shots_at_both_widths(rig, "dead-overview")
    page.follow("Cluster")
    page.wait("#node-3", "0 of ")
    page.wait("#moves", "no other node can take it")
    assert "rebuild begins" not in page.text("#moves")
    shots_at_both_widths(rig, "dead-cluster")

    rig.cluster.start_node(2)
    rig.cluster.wait_until_online()
    page.follow("Events")
    page.fill("search", f"node 3{ENTER}")
    page.wait("#events", "node registerednode 3started again")
    assert re.fullmatch(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", page.text("#events time").split("\n")[0])
    page.look(360, 640)
    assert page.run("return document.querySelector('#events').scrollWidth") <= 360
    shots_at_both_widths(rig, "events")


@case
def alerts_that_fire_show_although_their_findings_are_only_notes(rig: Rig) -> None:
    page, topics = rig.browser, ["a", "b", "c"]
    rig.start()
    small = "--segment-bytes 256KiB --batch-bytes-max 64KiB"
    rig.run(f"topic create a b c --retention-bytes 2MiB --at-limit keep-unread {small}")
    for topic in topics:
        rig.run(f"group reset billing-{topic} --topic {topic} --to earliest")
        rig.run(f"produce {topic} --batch-bytes 32KiB", stdin=KIB_RECORD * 1300)
    page.open(rig.url)
    page.wait("h1", "3 alerts fire")
    subjects = page.text("#alerts td.name").split("\n")
    assert sorted(subjects) == [f"topic {topic}" for topic in topics], page.text("#alerts")
    assert "Nothing is wrong" not in page.text()
    shots_at_both_widths(rig, "alerts")
    page.open(f"{rig.url}/topic?name=b")
    begins_with_findings(rig, "billing-b")
    assert "billing-a" not in page.text()
    page.open(f"{rig.url}/group?name=billing-b")
    begins_with_findings(rig, "TOPIC_NEAR_LIMIT")


@case
def a_lag_counts_every_partition_once_and_tells_when_one_is_missing(rig: Rig) -> None:
    page = rig.browser
    rig.start(spus=3)
    rig.run("topic create orders --partitions 3 --replicas 1")
    for partition in range(3):
        rig.run(f"produce orders --partition {partition}", stdin="order\n" * 600)
    rig.run("group reset billing --topic orders --partition 0 --to 590")

    def everywhere(lag: str) -> None:
        for path, cell in (
            ("/groups", "#group-billing td:nth-child(3)"),
            ("/topic?name=orders", "#consumer-billing td:nth-child(3)"),
            ("/group?name=billing", "#sizes div:first-child dd"),
        ):
            page.open(rig.url + path)
            until(f"a lag of {lag} on {path}", lambda cell=cell: page.text(cell) == lag)  # type: ignore[misc]

    everywhere("1,210")
    coordinator = rig.json("group describe billing")["coordinator"]
    node = next(it for it in (leader_of(rig, "orders", 1), leader_of(rig, "orders", 2)) if it != coordinator)
    rig.run("produce orders --partition 0", stdin="order\n" * 140)
    rig.cluster.kill(f"spu-{node}")
    everywhere("at least 750")
    shots_at_both_widths(rig, "lag-partial")

    rig.cluster.start_node(node - 1)
    everywhere("1,350")
    until("the lag in the chart", lambda: page.text("#records-behind strong") == "1,350")
    assert page.text("#records-behind figcaption .dim") == "peak 1,350"


@case
def a_replica_that_returns_does_not_double_the_lag_in_the_chart(rig: Rig) -> None:
    page = rig.browser
    rig.start(spus=3)
    rig.run("topic create orders")
    rig.run("produce orders", stdin="order\n" * 1350)
    rig.run("group reset billing --topic orders --to earliest")
    page.open(f"{rig.url}/group?name=billing")
    page.wait("#records-behind strong", "1,350")
    node = leader_of(rig, "orders", 0)
    rig.cluster.kill(f"spu-{node}")
    page.wait("#lacks", f"no answer from node {node}")
    rig.cluster.start_node(node - 1)
    until("a step of all nodes", lambda: page.text("#records-behind strong") == "1,350")
    assert page.text("#records-behind figcaption .dim") == "peak 1,350"


@case
def records_are_counted_and_paged_without_their_gaps(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    rig.run("topic create prices --cleanup-policy compact --min-compaction-lag 1h")
    keys = [*range(20), *(20 + number % 5 for number in range(20_000))]
    rig.run("produce prices --key-separator =", stdin="".join(f"{key}=price\n" for key in keys))
    rig.run("topic alter prices --min-compaction-lag 0s --max-compaction-lag 1ms")
    page.open(f"{rig.url}/topic?name=prices")
    until("25 records", lambda: "Records25On" in page.text("#sizes"))
    page.follow("Read records")
    page.wait("#count", "25 records, the newest first.")
    assert not page.text("#more")

    rig.run("topic create payments")
    producer = Producer(rig.kafka | {"transactional.id": "till"})
    producer.init_transactions(60)
    for _ in range(6):
        producer.begin_transaction()
        producer.produce("payments", b"paid")
        producer.commit_transaction(60)
    page.open(f"{rig.url}/topic?name=payments")
    page.wait("#sizes", "Records6On")


@case
def a_live_view_forgets_what_a_trim_has_deleted(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    rig.run("topic create t")
    rig.run("produce t", stdin="secret\n" * 3)
    live = f"{rig.url}/records?topic=t&live=1"
    page.open(live)
    page.wait("#count", "3 records")
    rig.run("topic trim t --all")
    page.wait("#count", "0 records")
    page.new_tab()
    page.open(live)
    assert "secret" not in page.text()
    rig.run("produce t", stdin="later\n")
    page.wait("#records", "later")


@case
def the_page_of_a_group_names_the_transaction_that_blocks_it(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    rig.run("topic create payments --protection on")
    rig.run("group reset billing --topic payments --to earliest")
    producer = Producer(rig.kafka | {"transactional.id": "till", "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("payments", b"open")
    producer.flush(60)
    page.open(f"{rig.url}/transactions")
    page.wait("#transaction-till", "payments/0")
    producer_id = page.text("#transaction-till td:nth-child(2)")
    shots_at_both_widths(rig, "transactions")
    page.open(f"{rig.url}/group?name=billing")
    begins_with_findings(rig, f"producer {producer_id}")
    shots_at_both_widths(rig, "blocked-group")
    page.open(f"{rig.url}/topic?name=payments")
    begins_with_findings(rig, f"producer {producer_id}")
    page.follow("Lift the protection")
    page.wait("#dry-run", "protect")


@case
def a_user_with_few_rights_lands_on_the_topics(rig: Rig) -> None:
    page = rig.browser
    rig.start(tls=True)
    rig.run("topic create orders")
    rig.run("group reset billing --topic orders --to earliest")
    assert "__offsets" in rig.run("topic list")
    rig.add_user("ann", "--topic orders --allow describe")
    rig.log_in(rig.url, "ann")
    page.wait("h1", "1 topic")
    assert "__offsets" not in page.text() and not page.text("main .notice")
    shots_at_both_widths(rig, "few-rights")
    for link in page.run("return [...document.querySelectorAll('header nav a')].map(it => it.href)"):
        page.open(link)
        assert not page.text(".problem"), link
    page.open(f"{rig.url}/topic?name=__offsets")
    page.wait("h1", "Not found")


@case
def without_a_quorum_the_cluster_page_tells_which_controller_runs(rig: Rig) -> None:
    page = rig.browser
    rig.start(controllers=3)
    page.open(f"{rig.url}/cluster")
    page.wait("#controllers", "leads")
    for controller in (1, 2):
        rig.cluster.kill(f"controller-{controller}")
    page.wait("#controller-3", "runs, without a leader")
    assert page.text("#controllers").count("does not answer") == 2 and not page.text(".problem")
    shots_at_both_widths(rig, "no-quorum")
