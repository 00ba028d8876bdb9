"""A change does exactly what its dry run showed, once."""

import json
import time

import proxy
from browser import ENTER, until
from cases import case, send, shots_at_both_widths, topics
from rig import Rig


def records(rig: Rig, topic: str) -> list[str]:
    return rig.run(f"consume {topic} --from earliest --until-end").splitlines()


def committed(rig: Rig) -> int:
    return int(rig.json("group describe billing")["offsets"][0]["committed"])


def start_with_orders(rig: Rig, count: int) -> None:
    rig.start()
    rig.run("topic create orders")
    rig.run("produce orders", stdin="old\n" * count)
    rig.run("group reset billing --topic orders --to earliest")


@case
def a_trim_deletes_the_records_of_its_dry_run_and_a_reload_deletes_none(rig: Rig) -> None:
    page = rig.browser
    start_with_orders(rig, 10)
    page.open(f"{rig.url}/change/trim?topic=orders")
    page.fill("before", f"all{ENTER}")
    page.wait("#deletes", "10 of its 10 records")
    shots_at_both_widths(rig, "trim")
    rig.run("produce orders", stdin="new\n" * 500)
    page.click("#confirm")
    page.wait("#done", "10 of its 10 records")
    assert records(rig, "orders") == ["new"] * 500
    rig.run("produce orders", stdin="new\n" * 77)
    page.reload()
    page.wait("#done", "10 of its 10 records")
    assert len(records(rig, "orders")) == 577
    shots_at_both_widths(rig, "trimmed")


@case
def a_reload_repeats_no_shift_and_keeps_its_undo(rig: Rig) -> None:
    page = rig.browser
    start_with_orders(rig, 300)
    page.open(f"{rig.url}/change/reset?group=billing")
    page.fill("shift_by", f"100{ENTER}")
    page.wait("#dry-run", "0 -> 100")
    page.click("#confirm")
    page.wait("#done", "0 -> 100")
    page.reload()
    page.wait("#undo", "--partition 0 --to 0")
    assert committed(rig) == 100


@case
def edited_fields_get_a_new_dry_run(rig: Rig) -> None:
    page = rig.browser
    start_with_orders(rig, 10)
    page.devtools("Emulation.setScriptExecutionDisabled", value=True)
    page.open(f"{rig.url}/change/trim?topic=orders&before=all")
    page.clear("before")
    page.fill("before", "3")
    page.click("#confirm")
    page.wait("#edited", "a new dry run")
    page.wait("#deletes", "3 of its 10 records")
    shots_at_both_widths(rig, "edited")
    # Enter in a field confirms nothing.
    page.fill("before", ENTER)
    until("the next dry run", lambda: not page.text("#edited") and page.text("#dry-run"))
    assert len(records(rig, "orders")) == 10
    page.click("#confirm")
    page.wait("#done", "3 of its 10 records")
    assert len(records(rig, "orders")) == 7


@case
def a_double_click_on_a_slow_link_makes_one_change(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    link = rig.ends.enter_context(proxy.before(rig.url))
    # WebDriver would wait for the page between two clicks. So another tab makes the clicks.
    page.open(f"{link.url}/livez")
    remote = page.tab()

    def click_twice(path: str, button: str, typed: dict[str, str]) -> None:
        page.switch(remote)
        page.run("window.other = window.open(arguments[0], 'other')", link.url + path)
        until("the form", lambda: page.run("return !!other.document.querySelector(arguments[0])", button))
        for name, text in typed.items():
            page.run("other.document.querySelector(arguments[0]).value = arguments[1]", name, text)
        link.is_open.clear()
        before = link.forms
        page.run("other.document.querySelector(arguments[0]).click()", button)
        until("the first form", lambda: link.forms == before + 1)
        page.run("other.document.querySelector(arguments[0]).click()", button)
        until("the second form", lambda: link.forms == before + 2)
        link.is_open.set()
        page.switch(next(tab for tab in page.call("GET", "/window/handles") if tab != remote))

    click_twice("/change/create?topic=orders", "#confirm", {})
    page.wait("#done", "Created topic orders")
    assert "orders" in topics(rig)
    click_twice("/send?topic=orders", "main button", {"[name=value]": "once"})
    page.wait("#sent", "offset 0")
    page.reload()
    assert records(rig, "orders") == ["once"]
    page.fill("value", "once")
    page.click("main button")
    page.wait("#sent", "offset 1")
    shots_at_both_widths(rig, "sent")


@case
def a_time_is_in_utc_wherever_the_console_runs(rig: Rig) -> None:
    page, half_past_six_ms = rig.browser, 1_704_393_000_000
    rig.start()
    rig.start_console(variables={"TZ": "PST8"})
    rig.run("topic create orders")
    send(rig, "orders", [{"value": b"x", "timestamp": half_past_six_ms + at * 60_000} for at in (-1, 0, 1)])
    rig.run("group reset billing --topic orders --to earliest")
    page.open(f"{rig.url}/change/reset?group=billing")
    page.fill("to", f"2024-01-04 18:30{ENTER}")
    page.wait("#dry-run .lead", "the time is 2024-01-04T18:30:00.000Z")
    page.wait("#command", "--to 2024-01-04T18:30:00.000Z")
    shots_at_both_widths(rig, "reset")
    page.click("#confirm")
    page.wait("#done", "0 -> 1")
    assert committed(rig) == 1
    page.open(f"{rig.url}/change/trim?topic=orders&before=2024-01-04+18:31")
    page.wait("#deletes", "2 of its 3 records")
    page.open(f"{rig.url}/records?topic=orders&from=2024-01-04+18:31")
    page.wait(".place", "offset 2")
    assert "offset 1" not in page.text(".place")
    page.open(f"{rig.url}/change/reset?group=billing&to=2999-01-01")
    page.wait("#dry-run", "which is in the future")


@case
def dry_runs_know_of_paused_moves_and_of_dead_servers(rig: Rig) -> None:
    page = rig.browser
    rig.start(spus=3)
    rig.run("topic create single --replicas 1")
    rig.run("produce single", stdin="one\n")
    rig.run("group reset billing --topic single --to earliest")
    spu = rig.json("topic describe single")["topic"]["partitions"][0]["leader"]
    drain = f"{rig.url}/change/drain?spu={spu}"
    page.open(drain)
    page.wait("#dry-run", "1 move copies")
    assert "paused" not in page.text("#dry-run")
    rig.run("partition pause-moves")
    page.reload()
    page.wait("#dry-run", "moves are paused, so none begins")
    rig.run("partition resume-moves")

    rig.cluster.kill(f"spu-{spu}")
    until("the loss of the node", lambda: "offline" in rig.run("spu list"))
    page.reload()
    page.wait("#dry-run", "no replica moves")
    page.wait("#dry-run", "has no leader that can be copied")
    shots_at_both_widths(rig, "drain")
    until("a coordinator", lambda: rig.run("group list"))

    def is_refused_soon(change: str, words: str) -> None:
        began = time.monotonic()
        page.open(f"{rig.url}/change/{change}")
        assert words in page.text(".problem") and not page.text("#confirm"), page.text()
        assert time.monotonic() - began < 25, "the SDK alone waits for 30 s"

    is_refused_soon("reset?group=billing&to=latest", "the leader of single/0 does not answer")
    rig.cluster.kill("controller-1")
    is_refused_soon("delete?topic=single", "no leading controller answered")


@case
def errors_are_pages_and_a_refused_record_keeps_its_form(rig: Rig) -> None:
    page = rig.browser
    rig.start()
    rig.run("topic create orders")
    for path in ("/volume?spu=x", "/change/unknown", "/logout"):
        page.open(rig.url + path)
        assert page.text("h1") == "Not possible" and "is not valid" in page.text(".problem"), page.text()
    for path in ("/records?topic=orders&from=", "/record?topic=orders&partition=0&offset="):
        page.open(f"{rig.url}{path}{2**64 - 1}")
        assert page.text(".problem") and "i64" not in page.text(".problem"), page.text()
    page.open(f"{rig.url}/change/limit?topic=orders&retention=soon")
    assert "forever" not in page.run("return document.querySelector('[name=retention_bytes]').placeholder")
    shots_at_both_widths(rig, "wrong-setting")

    def submit(value: str) -> None:
        page.open(f"{rig.url}/send?topic=orders")
        # Laying out so much text would take the browser long.
        page.run(
            "const it = document.querySelector('[name=value]'); it.hidden = true; it.value = arguments[0]",
            value,
        )
        page.click("main button")

    large = json.dumps([[""]] * 150_000)
    submit(large)
    page.wait("#sent", "offset 0")
    assert records(rig, "orders") == [large]
    submit('"' * (3 << 20))
    page.wait(".problem", "too large for the console")
    rig.run("topic alter orders --batch-bytes-max 1KiB")
    submit("x" * 2000)
    page.wait("form", "x" * 2000)
    assert page.text(".problem") and len(records(rig, "orders")) == 1

    page.open(f"{rig.url}/change/delete?topic=orders")
    rig.run("topic alter orders --protection on")
    page.click("#confirm")
    page.wait(".problem", "TOPIC_PROTECTED")
    assert page.text("h1") == "Not possible"
    shots_at_both_widths(rig, "refused")
