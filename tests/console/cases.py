"""The cases. Each also fails on an error of a script, and on a request to another host."""

import html
import http.server
import json
import os
import re
import signal
import struct
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, NewTopic

import registry
from browser import ENTER, OTHER_NAME, TAB, until
from rig import Rig
from testbed import keycloak
from testbed.cluster import ADMIN, Cluster
from testbed.disks import fill, give_back

TOPICS = 9000
CASES: list[Callable[[Rig], None]] = []


def case(function: Callable[[Rig], None]) -> Callable[[Rig], None]:
    CASES.append(function)
    return function


def topics(rig: Rig) -> list[str]:
    return [topic["name"] for topic in rig.json("topic list")["topics"]]


def send(rig: Rig, topic: str, records: list[dict[str, Any]]) -> None:
    producer = Producer(rig.kafka | {"message.max.bytes": 17 << 20})
    errors: list[object] = []
    for record in records:
        producer.produce(topic, on_delivery=lambda error, _: errors.append(error), **record)
        producer.flush(60)
    assert errors == [None] * len(records), errors


@case
def a_disk_fills_and_recovers(rig: Rig) -> None:
    page = rig.browser
    for spu in (1, 2, 3):
        rig.disk(rig.dir / f"spu-{spu}", 256)
    rig.start(spus=3)
    rig.run("topic create orders --partitions 3 --retention-topic-bytes 64MiB --retention 7d")
    rig.run("topic create clicks --replicas 1")
    spu = rig.json("topic describe clicks")["topic"]["partitions"][0]["leader"]
    # Otherwise the cluster would move the topic to a disk with room.
    for other in {1, 2, 3} - {spu}:
        rig.run(f"spu cordon {other}")
    rig.run("produce orders", stdin=f'{{"order":1,"note":"{"x" * 1000}"}}\n' * 30_000)
    rig.run("group reset billing --topic orders --to earliest")
    page.open(rig.url)
    page.run("window.notReloaded = true")
    page.wait("h1", "Healthy")
    overview = page.tab()

    producer = rig.feed("clicks", "x" * 4095, 64_000, 1000)
    page.wait("#verdict", f"disk of node {spu}")
    page.wait(".cause", "clicks")
    page.wait("#totals", "MiB/s")
    page.wait("#findings", "DISK_NEARFULL")
    page.look(1200, 1120)
    rig.shot("filling")
    # The node delays the producer more and more, so another program takes the rest.
    page.wait(".level", "throttle")
    fill(rig.dir / f"spu-{spu}")
    page.wait(".level", "read-only")
    page.wait("#verdict", f"CriticalThe disk of node {spu} is full.")
    page.wait("#DISK_FULL", "go on by themselves")
    producer.kill()
    rig.shot("full")

    page.new_tab()
    page.open(rig.volume_page(spu))
    assert page.text("#by-growth td").startswith("clicks")

    def figures_are_equal() -> bool:
        disk = rig.json(f"disk --spu {spu}")
        volume = [disk["volumes"][0][f"{name}_bytes"] for name in ("free", "used", "others", "capacity")]
        volume.append(disk["volumes"][0]["marks"]["readonly_enter_bytes"])
        shown = page.run(
            "return [...document.querySelectorAll('#sizes data, #by-size data')].map(it => +it.value)"
        )
        return bool(shown == volume + [topic["disk_bytes"] for topic in disk["topics"]])

    until("the figures of `plimsoll disk`", figures_are_equal)
    assert page.run("return document.querySelector('polyline').points.length") > 5
    page.look(1200, 1150)
    rig.shot("volume")
    page.click("#size-clicks a[href*=limit]")
    page.fill("retention_topic_bytes", f"32MiB{ENTER}")
    page.wait("#dry-run", "It would delete up to")
    rig.shot("dry-run")
    page.click("#confirm")
    page.wait("#undo", "plimsoll topic alter clicks --retention-topic-bytes forever")

    page.switch(overview)
    for other in {1, 2, 3} - {spu}:
        rig.run(f"spu online {other}")
    page.wait("h1", "Healthy")
    assert page.run("return window.notReloaded")
    rig.shot("healthy")


@case
def with_every_disk_full_a_user_logs_in_and_deletes_a_topic(rig: Rig) -> None:
    page = rig.browser
    rig.disk(rig.dir, 768)
    rig.start(spus=2, tls=True)
    rig.add_user("ann", "--allow admin")
    rig.run("topic create old")
    rig.run("produce old", stdin=f"{'x' * 4095}\n" * 16_000)
    fill(rig.dir)
    certs = rig.dir / "certs"
    tls = ["--tls-cert", str(certs / "servers.pem"), "--tls-key", str(certs / "servers-key.pem")]
    console = rig.spawn("console --listen 127.0.0.1:0", *tls)
    assert console.stdout
    url = console.stdout.readline().split()[-1]
    assert url.startswith("https://")
    rig.log_in(url, "ann")
    assert [(it["secure"], it["httpOnly"], it["sameSite"]) for it in page.call("GET", "/cookie")] == [
        (True, True, "Strict")
    ]
    until("two full disks", lambda: page.text(".level").count("read-only") == 2)
    page.wait(".cause", "Other programs' files")
    page.open(f"{url}/topic?name=old")
    page.follow("Delete")
    page.wait("#dry-run", "16000 records")
    fill(rig.dir)
    assert os.statvfs(rig.dir).f_bavail == 0
    page.click("#confirm")
    page.wait("#done", "Deleted topic old")
    assert "old" not in topics(rig)
    page.open(f"{url}/events?search=topic+deleted")
    page.wait("#events", "ann at 127.0.0.1:")
    until("room on the disk", lambda: os.statvfs(rig.dir).f_bavail)
    give_back(rig.dir)


@case
def a_person_signs_on_at_keycloak_and_outlives_the_first_token(rig: Rig) -> None:
    page, secret = rig.browser, rig.folder / "secret"
    rig.start(tls=True)
    issuer = rig.ends.enter_context(keycloak.running(rig.folder))
    rig.run(f"auth set-issuer {issuer} {keycloak.ISSUER_FLAGS}")
    rig.run("acl add --user-group sso:apps --allow admin --host 127.0.0.1")
    rig.run("topic create old")
    secret.write_text(keycloak.SECRET)
    flags = [f"--sso-issuer={issuer}", "--sso-client-id=app", f"--sso-secret-file={secret}"]
    rig.start_console(*flags, f"--allow-host={OTHER_NAME}")
    # The provider is on another site, as it is in a company.
    url = rig.url.replace("127.0.0.1", OTHER_NAME)
    page.open(f"{url}/sso/done?code=1&state=00/")
    page.wait("main", "began in another browser")
    page.open(f"{url}/topic?name=old")
    rig.shot("sign-on")
    page.click("#sso")
    page.fill("username", "ann")
    page.fill("password", keycloak.SECRET + ENTER)
    page.wait("header", "Log out sso:ann")
    # Servers allow for 30 s between the clocks.
    time.sleep(keycloak.LIFETIME_S + 31)
    page.follow("Delete")
    page.click("#confirm")
    page.wait("#done", "Deleted topic old")
    page.open(f"{url}/events")
    page.wait("#events", "sso:ann at 127.0.0.1:")
    rig.shot("events")


@case
def daily_work_needs_no_terminal(rig: Rig) -> None:
    page = rig.browser

    def confirm(would: str) -> None:
        page.wait("#dry-run", would)
        page.click("#confirm")
        page.wait("h1", "Done")

    rig.start()
    page.open(f"{rig.url}/topics")
    page.follow("Create")
    page.fill("topic", "orders")
    page.fill("partitions", f"2{ENTER}")
    confirm("create topic orders with 2 partitions")
    page.follow("Open the topic")
    rig.run("produce orders --partition 1", stdin=f"{'x' * 1000}\n" * 9000)
    rig.run("group reset billing --topic orders --to earliest")
    page.wait("#consumer-billing", "9,000")
    page.click("a[href*='change/limit']")
    page.click("#others summary")
    page.fill("segment_age", "1h")
    page.fill("retention_bytes", f"2MiB{ENTER}")
    confirm("group billing has not read")

    page.open(f"{rig.url}/group?name=billing")
    page.wait("#deleted", "The group has lost 6,")
    rig.shot("group")
    page.click("a[href*='change/reset'][href*='partition=1']")
    page.fill("to", f"8999{ENTER}")
    confirm("8999")
    assert [it["committed"] for it in rig.json("group describe billing")["offsets"]] == [0, 8999]
    page.follow("Go back")
    page.follow("Delete")
    confirm("delete group billing")
    assert rig.json("group list")["groups"] == []


@case
def a_mirror_shows_its_lag_and_a_queue_its_backlog(rig: Rig) -> None:
    page, source = rig.browser, rig.ends.enter_context(Cluster(rig.binary, rig.folder / "source", 1))
    rig.start()
    source.plimsoll("topic", "create", "jobs")
    source.plimsoll("produce", "jobs", stdin="job\n" * 555)
    rig.spawn(f"mirror run --from {source.servers} --interval 300ms")
    rig.run("group set workers share.auto.offset.reset=earliest")
    until("the topic", lambda: topics(rig))
    worker = ShareConsumer(rig.kafka | {"group.id": "workers", "share.acknowledgement.mode": "explicit"})
    rig.ends.callback(worker.close)
    worker.subscribe(["jobs"])
    until("the first jobs", lambda: list(worker.poll(1)))
    page.open(f"{rig.url}/group?name=workers")
    page.wait("h1", "Queue workers")
    page.wait("#sizes", "555")
    rig.shot("queue")
    rig.run("disk drill --spu 1 --ttl 5min")
    until("the full disk", lambda: rig.json("disk")["volumes"][0]["level"] == "read-only")
    source.plimsoll("produce", "jobs", stdin="job\n" * 777)
    page.open(f"{rig.url}/cluster")
    page.wait("#mirror-jobs td:nth-child(3)", "777")
    rig.shot("mirror")
    page.open(f"{rig.url}/topic?name=jobs")
    page.wait("#origin", "Mirrored topic")
    rig.shot("mirrored-topic")


def shots_at_both_widths(rig: Rig, name: str) -> None:
    for width in (360, 1200):
        rig.browser.look(width, 1300)
        assert rig.browser.run("return document.documentElement.scrollWidth") <= width, name
        assert rig.browser.run(WEAK_CONTRASTS) == [], name
        rig.shot(f"{name}-{width}")


def kib_per_s(text: str) -> float:
    """The first rate in the text; 0 if that has another unit."""
    found = re.search(r"([\d.]+)(\w*B)/s", text)
    return float(found[1]) if found and found[2] == "KiB" else 0


@case
def traffic_and_lag_have_a_past_and_a_missing_node_is_named(rig: Rig) -> None:
    page = rig.browser
    rig.start(spus=3)
    rig.run("topic create orders quiet --partitions 3 --retention-topic-bytes 256MiB")
    rig.run("group reset billing --topic orders --to earliest")
    rig.feed("orders", "x" * 1023, 60_000, 100)
    rig.run("produce orders", stdin=f"{'x' * 1023}\n" * 500)
    rig.run("consume orders --from earliest --until-end")
    # No page is open while the nodes take their first samples.
    time.sleep(50)

    def drawn(selector: str) -> str:
        return str(page.run("return document.querySelector(arguments[0]).getAttribute('d')", selector))

    for name, path in (("overview", "/"), ("topic", "/topic?name=orders")):
        page.open(rig.url + path)
        assert drawn("#traffic path.first:not(.incomplete)").count("H") >= 3
        # Three replicas would make it 300.
        until("the rate of the producer", lambda: 70 < kib_per_s(page.text("#traffic .first strong")) < 140)
        assert "peak" in page.text("#traffic figcaption .second")
        assert "is not known" in page.text("#extent") and not page.text("#lacks")
        shots_at_both_widths(rig, name)
    assert 0 < kib_per_s(page.text("#sizes div:last-child")) < 140
    page.wait("#writers", "127.0.0.1 (")
    page.follow("Last day")
    page.wait("#extent", "6 min")
    rig.shot("day")
    page.open(f"{rig.url}/topic?name=quiet")
    assert page.text("#traffic .first strong") == "0B/s" and not page.text("#writers")

    page.open(f"{rig.url}/group?name=billing")
    assert int(page.text("#records-behind strong").replace(",", "")) > 1000
    assert page.text("#time-behind strong") != "0 s"
    page.wait("#lags", "at the topic's size limit")
    shots_at_both_widths(rig, "lag")

    page.open(f"{rig.url}/topic?name=orders")
    rig.cluster.kill("spu-3")
    page.wait("#lacks", "There is no answer from node 3")
    # If that node had all the traffic, the figure is not known until the next sample of another leader.
    page.wait("#traffic .first strong", "at least")
    assert not drawn("#traffic path.first:not(.incomplete)") and drawn("#traffic path.first.incomplete")
    rig.cluster.start_node(2)
    page.wait("#lacks", "The figures of node 3 begin later")
    until("a complete step", lambda: drawn("#traffic path.first:not(.incomplete)"))
    shots_at_both_widths(rig, "restarted")


@case
def the_cluster_page_has_addresses_and_versions_and_brings_a_node_back(rig: Rig) -> None:
    page = rig.browser
    rig.start(controllers=3, spus=2)
    version = rig.json("version")["plimsoll"]
    page.open(f"{rig.url}/cluster")
    assert page.text("#kafka pre") == f"bootstrap.servers={rig.cluster.servers}"
    for server in ("node-1", "node-2", "controller-1", "controller-2", "controller-3"):
        page.wait(f"#{server}", version)
    rig.run("spu drain 2")
    page.wait("#drained-2", "plimsoll spu remove 2")
    page.wait("#node-2 .end", "Bring back")
    assert "Drain" not in page.text("#node-2 .end")
    shots_at_both_widths(rig, "cluster")
    page.follow("Bring back")
    page.click("#confirm")
    page.wait("#done", "Brought back storage node 2")


@case
def records_are_decoded_through_a_real_registry(rig: Rig) -> None:
    page, markup = rig.browser, "<svg class=injected>"
    rig.start()
    rig.run("topic create t")
    url, flags = rig.ends.enter_context(registry.running(rig.binary, rig.folder))
    written = registry.serialized(url, markup)
    unknown = b"\0\0\0\x7f\x7fraw"
    send(rig, "t", [{"key": data, "value": data} for data, _ in written] + [{"value": unknown}])

    def read(*more: str) -> list[str]:
        return rig.run("consume t --from earliest --until-end -f %k\\n%s\\n", *more).splitlines()

    rig.run(f"profile set team --controller {rig.cluster.environment['PLIMSOLL_CONTROLLER']}", *flags)
    for lines in (read(*flags), read("--profile", "team")):
        assert [json.loads(line) for line in lines[:-2]] == [it for _, it in written for _ in range(2)]
        assert lines[-1] == unknown.decode()

    console = rig.spawn("console --listen 127.0.0.1:0", *flags)
    assert console.stdout
    page.open(f"{console.stdout.readline().split()[-1]}/records?topic=t&from=earliest")
    page.wait("#undecoded", "32639")
    assert markup in page.text(".value") and not page.run("return document.querySelector('.injected')")
    assert registry.PASSWORD not in page.call("GET", "/source") + (rig.folder / "commands.log").read_text()
    page.click("#record-0-0 summary")
    rig.shot("decoded")
    page.fill("value", f"{2**63 - 1}{ENTER}")
    page.wait("#count", "1 record found")


@case
def markup_and_control_characters_stay_text(rig: Rig) -> None:
    page, markup = rig.browser, "\"'><svg class=injected onload=window.ran=1><script>window.ran=1</script>"
    text, shown = f"{markup}\x1b[2J\u202e\n", markup + r"\u{1b}[2J\u{202e}"
    # The servers refuse the other control characters in names.
    name = f"{markup}\u202e"
    rig.dir = rig.folder / "<svg class=injected>"
    rig.start()
    rig.run("topic create t")
    send(rig, "t", [{"key": text, "value": text, "headers": [(text, text.encode())]}] * 2)
    rig.run("group reset --topic t --to earliest", name)
    member = Consumer(rig.kafka | {"group.id": name, "client.id": name, "enable.auto.commit": False})
    member.subscribe(["t"])
    until("a record for the member", lambda: member.poll(1) is not None)
    transactions = Producer(rig.kafka | {"transactional.id": name, "client.id": name})
    transactions.init_transactions(60)
    transactions.begin_transaction()
    transactions.produce("t", b"open")
    transactions.flush(60)

    def check(*places: str, words: str = markup + r"\u{202e}") -> None:
        for place in places:
            page.wait(place, words)
        assert page.run(
            "return [window.ran, document.querySelectorAll('.injected, body script').length]"
        ) == [None, 0]

    page.open(f"{rig.url}/records?topic=t")
    check(".key", ".value", "pre", ".headers dt", ".headers dd", words=shown)
    page.fill("value", markup + ENTER)
    page.wait("#count", "2 records found")
    check(".value", words=shown)
    page.open(f"{rig.url}/record?topic=t&partition=0&offset=0")
    check("#key", "#value", "#headers", words=shown)
    page.open(f"{rig.url}/topic?name=t")
    check("#writers", words="<svg class=injected")
    page.open(f"{rig.url}/transactions")
    check("#transactions")
    page.open(rig.volume_page(1))
    check("#lags")
    assert "<svg class=injected>" in page.text("#title") and "now" in page.text("#chart")
    page.open(f"{rig.url}/groups")
    check("#groups")
    page.click("#groups a")
    check("h1", "title", "#members")
    transactions.abort_transaction(60)
    member.close()
    page.wait("main", "Reset offsets")
    page.follow("Reset offsets")
    page.fill("to", f"1{ENTER}")
    check("h1", "#dry-run")
    page.click("#confirm")
    check("#done")
    assert rig.json("group describe", name)["offsets"][0]["committed"] == 1


@case
def another_local_page_can_neither_post_nor_frame(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    rig.run("topic create kept")
    delete = f"{rig.url}/change/delete?topic=kept"
    page.open(delete)
    # Even the right token, which no other page can read, does not help it.
    token = page.run("return document.querySelector('[name=token]').value")
    other = f"""<iframe src="{rig.url}/topics"></iframe>
        <form method=post action="{html.escape(delete)}">
        <input name=token value={token}><button>go</button></form>"""

    class OtherSite(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(other.encode())

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = rig.ends.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), OtherSite))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    rig.ends.callback(server.shutdown)
    page.open(f"http://127.0.0.1:{server.server_port}/")
    page.call("POST", "/frame", {"id": 0})
    assert "kept" not in page.text() and page.run("return location.protocol") == "chrome-error:"
    page.call("POST", "/frame/parent", {})
    page.click("button")
    page.wait("body", "does not come from a page of the console")
    assert "kept" in topics(rig)
    assert all("frame-ancestors" in complaint for complaint in page.complaints())


@case
def another_name_for_loopback_gets_no_data(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    rig.run("topic create secret")
    log = (rig.dir / "spu-1.log").read_text()
    metrics = log.split("metrics and health are at ")[1].split()[0] + "/metrics"
    for url, data, refusal in (
        (f"{rig.url}/topics", "secret", "--allow-host"),
        (metrics, "plimsoll_", "localhost"),
    ):
        page.open(url.replace("127.0.0.1", OTHER_NAME))
        assert refusal in page.text() and data not in page.text()
        page.open(url)
        page.wait("body", data)


@case
def a_user_sees_only_what_the_servers_allow(rig: Rig) -> None:
    page = rig.browser
    rig.start(tls=True)
    rig.run("topic create shop-orders salaries")
    for topic in ("shop-orders", "salaries"):
        rig.run(f"produce {topic}", stdin="first-content\n")
        rig.run(f"group reset readers-of-{topic} --topic {topic} --to earliest")
    rig.add_user("ann", "--topic shop-* --allow describe")
    rig.add_user("boss", "--allow admin")
    volume = rig.volume_page(1).removeprefix(rig.url)
    paths = ["/", volume, "/topics", "/groups", "/cluster", "/topic?name=shop-orders", "/topic?name=salaries"]
    paths += [f"/{name}?topic=shop-orders&partition=0&offset=0" for name in ("records", "record", "download")]
    paths += ["/users", "/transactions"]
    # The answers that the console got for an administrator must not reach the next user.
    rig.log_in(f"{rig.url}/topics", "boss")
    page.wait("#topics", "salaries")
    page.follow("Users")
    page.wait("main", "shop-*")
    rig.shot("users")
    page.click("header form button")
    page.wait("h1", "Log in")
    rig.log_in(f"{rig.url}/topics", "ann")
    page.wait("#topics", "shop-orders")
    for path in paths:
        page.open(rig.url + path)
        source = page.call("GET", "/source")
        assert "salaries" not in source and "first-content" not in source and "Log out ann" in source, path
        assert "/change/" not in source and "boss" not in source, path

    rig.run("acl add --user ann --topic shop-* --allow consume")

    def may_read() -> bool:
        page.open(f"{rig.url}/records?topic=shop-orders&live=1")
        return "first-content" in page.text()

    until("the new permission", may_read)
    rig.run("produce shop-orders", stdin="second-content\n")
    page.wait("#records", "second-content")
    rig.run("acl remove --user ann --topic shop-* --allow consume")
    page.wait(".problem", "PERMISSION_DENIED")
    assert "-content" not in page.text() and not page.run("return document.querySelector('[data-live]')")
    page.open(f"{rig.url}/topics")
    rig.run("user delete ann")
    page.wait("h1", "Log in")


@case
def charts_and_writers_need_their_permissions(rig: Rig) -> None:
    page = rig.browser
    rig.start(tls=True)
    rig.run("topic create orders")
    rig.run("produce orders", stdin="one\n")
    rig.add_user("ann", "--topic orders --allow describe")
    rig.log_in(f"{rig.url}/topic?name=orders", "ann")
    page.wait("#past", "needs the permission describe on the cluster")
    assert not page.text("#writing")
    rig.run("acl add --user ann --allow describe")
    page.wait("#writers", f"user '{ADMIN}'")
    page.wait("#traffic", "peak")


@case
def large_numbers_are_exact(rig: Rig) -> None:
    page, offset = rig.browser, 2**53 + 1
    rig.start()
    rig.run("topic create t")
    rig.run("produce t", stdin='{"id":73314510714175488,"next":73314510714175489}\n')
    rig.cluster.stop_all()
    # No test has the time for that many records. A batch begins with its offset, which no checksum covers.
    [segment] = (rig.dir / "spu-1").rglob("0*.log")
    batch = segment.read_bytes()
    for file in segment.parent.iterdir():
        file.unlink()
    segment.with_name(f"{offset:020}.log").write_bytes(struct.pack(">q", offset) + batch[8:])
    rig.cluster.start_all()
    rig.start_console()
    page.open(f"{rig.url}/records?topic=t&live=1")
    page.wait(".place", f"offset {offset} ")
    assert '"id": 73314510714175488,\n  "next": 73314510714175489' in page.text("pre")
    page.click("summary")
    page.follow("Open and download")
    page.wait(".figures", f"Offset{offset}")
    rig.run(f"group reset g --topic t --to {offset}")
    page.open(f"{rig.url}/group?name=g")
    page.wait("#offsets", f"{offset}{offset + 1}")


@case
def large_null_empty_and_binary_values_are_told_apart(rig: Rig) -> None:
    page, large = rig.browser, b"0123456789abcde\n" * ((1 << 20) - 8)
    rig.start()
    rig.run("topic create t --batch-bytes-max 16MiB")
    values = [large, None, b"", b"null", b"\xff\x00\x01", b'{"order":17,"items":["rope","buoy"]}']
    send(rig, "t", [{"key": b"k", "value": value} for value in values])
    page.open(f"{rig.url}/records?topic=t&from=earliest")
    shown = page.run("return [...document.querySelectorAll('.value')].map(it => it.innerHTML)")
    assert len(set(shown)) == len(values) and len(page.call("GET", "/source")) < 50_000
    assert page.text(".value .tag").split("\n") == ["15.9MiB", "null", "empty", "binary, 3B"]
    assert "ff 00 01" in page.text("pre.hex")
    page.click("#record-0-5 summary")
    rig.shot("records")
    page.open(f"{rig.url}/record?topic=t&partition=0&offset=0")
    page.wait("#value", "Shortened: the first 65,536 bytes of 15.9MiB")
    page.follow("Download the value")
    file = page.downloads / "t-0-0.value"
    until("the download", lambda: file.exists() and file.stat().st_size == len(large))
    assert file.read_bytes() == large


@case
def a_search_ends_at_its_limit_or_with_its_tab(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    rig.run("topic create t")
    rig.run("produce t", stdin=f"{'x' * 99}\n" * 150_000 + "needle\n")
    search = f"{rig.url}/records?topic=t&from=earliest&value=needle"
    page.open(search)
    page.wait("#count", "0 records found among")
    page.wait("#count", "stopped at its limit")

    def goes_on_to_the_match() -> bool:
        page.follow("Newer records")
        return "needle" in page.text("#records")

    until("the match", goes_on_to_the_match)

    # Now a search takes all its time.
    rig.run("quota set --client-id plimsoll-console --fetch 64KiB")

    def is_dropped_after_a_write() -> bool:
        begun = rig.console_log().count("a search begins")
        page.run("window.other = window.open(arguments[0])", search)
        until("the search", lambda: rig.console_log().count("a search begins") > begun)
        rig.run("produce t", stdin="acknowledged while the search runs\n")
        page.run("window.other.close()")
        until(
            "its end",
            lambda: sum(rig.console_log().count(end) for end in ("has ended", "was dropped")) > begun,
        )
        return "a search was dropped" in rig.console_log()

    until("a search that ends with its tab", is_dropped_after_a_write)


@case
def old_figures_are_marked_when_servers_stop(rig: Rig) -> None:
    page = rig.browser
    rig.start(controllers=3, spus=3)
    rig.run("topic create t --partitions 3")
    rig.run("produce t", stdin="one\n")
    rig.run("group reset g --topic t --to earliest")
    volume = rig.volume_page(3).removeprefix(rig.url)
    page.open(rig.url)
    page.wait("h1", "Healthy")
    overview = page.tab()

    def pages_load(notice: str) -> None:
        page.new_tab()
        for path, title in (
            (volume, "Disk of node 3"),
            ("/topics", "topics"),
            ("/cluster", "Cluster"),
            ("/topic?name=t", "Topic t"),
        ):
            page.open(rig.url + path)
            assert title in page.text("h1") and notice in page.text("#old"), page.text()
        page.call("DELETE", "/window")
        page.switch(overview)

    # A frozen process is the harder case: its connections stay open.
    os.kill(rig.pid("spu", 3), signal.SIGSTOP)
    rig.ends.callback(os.kill, rig.pid("spu", 3), signal.SIGKILL)
    page.wait("#findings", "SPU_OFFLINE")
    page.wait("article:last-of-type", "No recent figures")
    pages_load("")
    for controller in (1, 2):
        os.kill(rig.pid("controller", controller), signal.SIGKILL)
    page.wait("#old", "No controller leads. The disks were last seen")
    page.wait("#findings", "CONTROLLER_NO_QUORUM")
    assert page.text(".level").count("old: ") == 3 and "free of" in page.text("#disks")
    rig.shot("old")
    pages_load("No controller leads")
    os.kill(rig.pid("controller", 3), signal.SIGKILL)
    page.wait("#old", "No controller answers")
    assert page.text("h1") == "Unknown"
    rig.console.kill()
    page.wait("#lost:not([hidden])", "The console does not answer")


def processor_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def nine_thousand_topics_and_twenty_tabs(rig: Rig) -> None:
    page = rig.browser
    rig.start(limit_gib=64)
    # The node applies the topics of one request together.
    admin = AdminClient(rig.kafka)
    for first in range(0, TOPICS, 30):
        new = [NewTopic(f"t{number:04}", 1, 1) for number in range(first, first + 30)]
        for created in admin.create_topics(new).values():
            created.result()
    # The first Kafka client brings the topic for offsets.
    title = f"{TOPICS + 1:,} topics"
    console = rig.console.pid
    for path in (
        "/topics",
        "/",
        "/topics?search=t0899",
        "/topic?name=t0450",
        rig.volume_page(1).removeprefix(rig.url),
    ):
        page.open("about:blank")
        before = processor_s(console)
        page.open(rig.url + path)
        took = page.run("return performance.getEntriesByType('navigation')[0].responseEnd") / 1000
        used = processor_s(console) - before
        print(f"  {path[:22]}: {took:.2f} s, with {used:.2f} s of the console's processor time")
        assert page.text("h1") and len(page.call("GET", "/source")) < 100_000
    page.open(f"{rig.url}/topics")
    page.wait("h1", title)

    def check_questions(refreshes: int) -> None:
        def counts() -> tuple[int, int]:
            return page.requests().count(f"{rig.url}/topics"), rig.console_log().count("stock::Stock")

        (loaded, asked), began = counts(), time.monotonic()
        until("the refreshes", lambda: counts()[0] >= loaded + refreshes)
        asked, took = counts()[1] - asked, time.monotonic() - began
        print(f"  {refreshes} refreshes in {took:.0f} s asked the nodes {asked} times")
        # One tab alone asks every 2 s.
        assert 0 < asked <= took / 2 + 1

    check_questions(4)
    page.run(
        "for (let tab = 1; tab < 20; tab++) window.open(location.href, '', 'popup,width=300,height=200')"
    )
    until("twenty tabs", lambda: len(page.call("GET", "/window/handles")) == 20)
    for tab in page.call("GET", "/window/handles"):
        page.switch(tab)
        page.wait("h1", title)
    check_questions(80)


# They run only by name. Each new topic costs the servers a walk through all others, so the set-up is long.
LONG_CASES = [nine_thousand_topics_and_twenty_tabs]

# Returns the texts whose contrast is below 4.5, the limit of WCAG 2 at level AA.
WEAK_CONTRASTS = """
const light = (colour) => colour.match(/[\\d.]+/g).slice(0, 3).map((part) => part / 255)
  .map((part) => part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4)
  .reduce((sum, part, at) => sum + part * [0.2126, 0.7152, 0.0722][at], 0.05);
const behind = (it) => {
  const colour = getComputedStyle(it).backgroundColor;
  return colour === "rgba(0, 0, 0, 0)" ? behind(it.parentElement) : colour;
};
return [...document.querySelectorAll("body *")]
  .filter((it) => [...it.childNodes].some((child) => child.data?.trim()))
  .filter((it) => Math.abs(Math.log(light(getComputedStyle(it).color) / light(behind(it)))) < Math.log(4.5))
  .map((it) => it.textContent);
"""


@case
def pages_work_by_keyboard_without_script_and_on_a_phone(rig: Rig) -> None:
    page = rig.browser
    rig.start(spus=2)
    rig.run("topic create orders spare --partitions 2 --retention 7d --retention-topic-bytes 1MiB")
    rig.run("produce orders", stdin=f"{'x' * 300}\n" * 1000)
    rig.run("group reset billing --topic orders --to earliest")
    rig.run("disk drill --spu 2 --ttl 10min")
    page.open(rig.url)
    page.wait(".level", "read-only")
    page.wait("#findings", "What is wrong")
    page.look(360, 640)
    assert page.run("return document.getElementById('findings').getBoundingClientRect().top") < 640
    paths = [
        "/",
        rig.volume_page(2).removeprefix(rig.url),
        "/topics",
        "/topic?name=orders",
        "/records?topic=orders",
    ]
    paths += [
        "/groups",
        "/group?name=billing",
        "/cluster",
        "/users",
        "/transactions",
        "/change/create?topic=new&segment_bytes=8MiB",
        "/send?topic=orders",
        "/change/limit?topic=orders&retention=1d",
    ]
    for width, scheme in ((360, "light"), (1200, "dark")):
        page.look(width, 900, scheme)
        for number, path in enumerate(paths):
            page.open(rig.url + path)
            assert page.run("return document.documentElement.scrollWidth") <= width, path
            assert page.run(WEAK_CONTRASTS) == [], (path, scheme)
            # Each element with the colour of a state says that state in words, too.
            assert page.run(
                "return [...document.querySelectorAll('.good, .warn, .bad')].every(it => it.textContent)"
            )
            rig.shot(f"{scheme}-{number}")

    page.open(f"{rig.url}/topics")
    page.fill("search", "half-typed")
    page.run("document.querySelector('#topic-spare a').focus()")
    page.run("getSelection().selectAllChildren(document.querySelector('#topic-orders td:nth-child(2)'))")
    state = """const typed = document.querySelector('input').value;
        return [document.activeElement.textContent, `${getSelection()}`, typed]"""
    before = page.run(state)
    rig.run("produce orders", stdin=f"{'x' * 300}\n" * 100)
    rig.run("topic create a-first")
    page.wait("#topics", "a-first")
    assert page.run(state) == before and before[0] == "spare" and before[1] and before[2] == "half-typed"

    def go_to(words: str) -> None:
        for _ in range(100):
            page.press(TAB)
            if page.run("return document.activeElement.textContent") == words:
                break
        assert page.run("return getComputedStyle(document.activeElement).outlineStyle") != "none"
        page.press(ENTER)

    page.devtools("Emulation.setScriptExecutionDisabled", value=True)
    page.open(rig.url)
    assert page.run("return document.getElementById('pause').hidden"), "the script does not run"
    for words, title in (
        ("Topics", "topics"),
        ("spare", "Topic spare"),
        ("Delete\u2026", "Delete"),
        ("Delete the topic", "Done"),
    ):
        go_to(words)
        page.wait("h1", title)
    assert "spare" not in topics(rig)
