"""How a login begins and ends."""

import subprocess
import time

import provider
import proxy
from browser import OTHER_NAME, until
from cases import case, topics
from rig import Rig


@case
def single_sign_on_works_behind_https_and_ends_with_its_last_token(rig: Rig) -> None:
    page = rig.browser
    rig.start(tls=True)
    issuer = rig.ends.enter_context(provider.running())
    rig.run(f"auth set-issuer {issuer.url} --audience plimsoll")
    rig.run("acl add --user sso:ann --allow admin")
    rig.run("topic create old")
    rig.start_console(f"--sso-issuer={issuer.url}", "--sso-client-id=app", f"--allow-host={OTHER_NAME}")
    front = rig.ends.enter_context(proxy.before(rig.url, rig.cluster.certs))
    url = front.url.replace("127.0.0.1", OTHER_NAME)

    issuer.refuses = True
    page.open(f"{url}/topic?name=old")
    page.click("#sso")
    page.wait(".problem", "refused the login: access_denied")
    assert issuer.asked["redirect_uri"] == f"{url}/sso/done" and url.startswith("https://")

    issuer.refuses, issuer.lifetime_s = False, 20
    page.open(f"{url}/topic?name=old")
    page.click("#sso")
    page.wait("h1", "Topic old")
    cookies = page.call("GET", "/cookie")
    assert [(it["secure"], it["httpOnly"], it["sameSite"]) for it in cookies] == [(True, True, "Strict")]
    first_token_ends = time.time() + issuer.lifetime_s
    until("the end of the first token", lambda: time.time() > first_token_ends + 1)
    page.follow("Delete")
    page.click("#confirm")
    page.wait("#done", "Deleted topic old")
    assert "old" not in topics(rig) and issuer.renewals

    page.open(f"{url}/topics")
    page.wait("header", "Log out sso:ann")
    issuer.refuses = True
    page.wait("h1", "Log in")


@case
def a_login_ends_after_an_idle_hour_and_after_twelve_busy_ones(rig: Rig) -> None:
    page, clock, minutes = rig.browser, rig.folder / "clock", 0
    rig.start(tls=True)
    rig.add_user("ann", "--allow admin")
    rig.run("topic create orders")
    clock.write_text("+0m")
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True)
    faked = {
        "FAKETIME_TIMESTAMP_FILE": str(clock),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "0",
    }
    rig.start_console(variables=faked | {"LD_PRELOAD": library.strip()})
    # This page does not refresh itself.
    still = f"{rig.url}/change/create"

    def lasts_for(more_minutes: int) -> bool:
        nonlocal minutes
        minutes += more_minutes
        # The console must never read a half-written file.
        clock.with_suffix(".new").write_text(f"+{minutes}m")
        clock.with_suffix(".new").replace(clock)
        page.open(still)
        return "Log out ann" in page.text("header")

    rig.log_in(still, "ann")
    assert lasts_for(55) and lasts_for(55) and not lasts_for(61)
    assert page.text("h1") == "Log in"
    rig.log_in(still, "ann")
    assert [lasts_for(50) for _ in range(15)] == [True] * 14 + [False]

    # A form of a login that has ended changes nothing, and the next login leads back to it.
    rig.log_in(f"{rig.url}/send?topic=orders", "ann")
    form = page.tab()
    page.new_tab()
    assert not lasts_for(61)
    page.switch(form)
    page.click("main button")
    page.wait("h1", "Log in")
    rig.log_in(page.run("return location.href"), "ann")
    assert page.text("h1") == "Send a record to orders"
    assert not rig.run("consume orders --from earliest --until-end")


@case
def a_tab_of_an_earlier_session_logs_the_browser_out(rig: Rig) -> None:
    page = rig.browser
    rig.start(tls=True)
    rig.add_user("ann", "--allow admin")
    still = f"{rig.url}/change/create"
    rig.log_in(still, "ann")
    old = page.tab()
    page.new_tab()
    rig.log_in(f"{rig.url}/login?next=/topics", "ann")
    [cookie] = page.call("GET", "/cookie")
    page.switch(old)
    page.click("header form button")
    page.wait("h1", "Log in")
    # The session has ended, too, and not only its cookie.
    page.call("POST", "/cookie", {"cookie": {"name": cookie["name"], "value": cookie["value"]}})
    page.open(still)
    assert page.text("h1") == "Log in"
