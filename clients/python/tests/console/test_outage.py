"""An outage, and recovering from a wrong decision."""
import re
import socket

import pytest
from consoles import Client, connect, sql, value


def fail(prefix, count, error, retry=True):
    """In the error, {n} is the message's number, and {name} a word that differs with it."""
    sql("""SELECT idem_fail(%s::text || n, 'billing',
                            replace(replace(%s, '{n}', n::text), '{name}',
                                    translate(n::text, '0123456789', 'abcdefghij')),
                            '{"quantity": 1}', retry => %s)
           FROM generate_series(1, %s::int) n""", prefix, error, retry, count)


def replay_all(client):
    page = client.get("/replay", consumer="billing")
    return {name: page.field(name) for name in ("messages", "until")}


def test_an_outage_and_two_bad_messages_take_seven_clicks(browser, operator):
    sql("SELECT idem_reset()")
    fail("order-", 63, "Error: no answer for {name}")  # the worst case: a cause for each
    fail("bad-", 1, r"ValueError: ung\xfcltig", retry=False)
    fail("worse-", 1, "KeyError: 'price'", retry=False)
    sql("SELECT idem_age('6 min')")
    browser.open(operator.url("/"))

    browser.click("billing keeps failing")
    assert browser.texts(".cause h2")[:2] == ["KeyError: price", "ValueError: ungültig"]
    for error in ["KeyError", "ValueError"]:
        browser.click("Dismiss…", within=error)
        browser.click("Dismiss 1 message")
    browser.click("Replay all of billing…")
    browser.click("Replay 63 messages")
    assert value("SELECT message_id FROM idem_resolution WHERE action = 'replay'") == "messages: 63"
    assert "ungültig" in operator.get("/message", consumer="billing", id="bad-1").text


def test_a_wrong_grouping_is_shown_and_can_be_undone(browser, operator, monitor):
    fail("gone-", 60, "Refused: order {n} is 'gone'", retry=False)
    fail("held-", 1, "Refused: order 33 is '<i>held'", retry=False)
    fail("busy-", 20, "Refused: order {n} is 'busy'")
    browser.click("Causes")
    browser.click("Dismiss…", within="Refused")
    assert {error.split()[-1] for error in browser.texts(".sample td.data")} == {
        "'gone'", "'<i>held'", "'busy'"}
    assert "20 messages are still being retried" in browser.text()
    browser.click("Dismiss 81 messages")

    key = {"consumer": "billing", "at": value("SELECT dismissed_at FROM idem_dismissals")}
    assert monitor.post("/dismissals", **key).status == 403
    browser.click("Dismissed")
    browser.click("Undo", within="Refused")
    assert browser.text(".notice") == "Restored 81 messages."
    assert "61 parked · 20 retrying" in browser.text()
    assert operator.post("/dismissals", **key).status == 409


def test_replaying_all_leaves_a_running_handler_alone(operator, monitor):
    sql("SELECT idem_replay('billing', ARRAY['order-2001'])")
    sql("SELECT idem_retry_take('billing', lease => '1 hour')")
    form = replay_all(operator)
    assert monitor.post("/replay", form, consumer="billing").status == 403
    with connect() as handler:
        handler.execute("SELECT idem_claim_retry('order-2001', 'billing'), idem_complete()")
        assert operator.post("/replay", form, consumer="billing").status == 303
    assert "Replayed 242 of 243 messages" in operator.get("/causes").text


@pytest.mark.one_edition
def test_a_page_follows_its_replay(browser):
    browser.find("order-2001")
    browser.click("Replay")
    sql("CALL run_application(10)")
    browser.wait_for("document.querySelector('.state h2')?.textContent == 'Processed'")
    assert browser.texts("[data-watching]") == [] and browser.text(".notice") == "Replayed."


@pytest.mark.one_edition
def test_an_inbox_of_the_oldest_supported_version(operator, monitor):
    sql("""DROP SCHEMA inbox CASCADE; CREATE SCHEMA inbox;
           CREATE EXTENSION idem_inbox SCHEMA inbox VERSION '3.0'""")
    sql("SELECT idem_grant('ops', 'operator'), idem_register('billing', owner => 'consumers')")
    sql("SELECT idem_grant('exporter', 'monitor')")
    fail("m-", 2, "bug", retry=False)
    for role in (operator, monitor):
        assert "2 messages need a decision" in role.get("/").text
        page = role.get("/cause", consumer="billing", entry="letter", cause="bug").text
        assert ("m-2 bug parked" if role is operator else "m-2 parked") in page
    assert operator.post("/replay", replay_all(operator), consumer="billing").status == 303
    assert "2 messages replayed" in operator.get("/message", consumer="billing", id="m-1").text
    assert "Replay: 2 of 2 left" in operator.get("/causes").text


@pytest.mark.one_edition
def test_behind_a_proxy(start, incident):
    token = "t" * 20
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with start("ops", "--port", str(port), "--external-url", "https://ops.example/tools/inbox/",
               IDEM_CONSOLE_TOKEN=token) as console:
        assert console.link.startswith("https://ops.example/tools/inbox/?token=")
        # Some proxies pass the prefix on, and others remove it.
        for prefix in ["/tools/inbox", ""]:
            proxy = Client(f"http://127.0.0.1:{port}")
            page = proxy.request("GET", f"{prefix}/", {"token": token}, Host="ops.example")
            assert page.headers["Location"] == "/tools/inbox/"
            assert {"Secure", "Path=/tools/inbox"} <= set(page.headers["Set-Cookie"].split("; "))
            links = re.findall(r'(?:href|action)="([^#"]+)',
                               proxy.get(f"{prefix}/causes").body.decode())
            assert len(links) > 10 and all(link.startswith("/tools/inbox/") for link in links)
            assert proxy.get(f"{prefix}/static/console.css").status == 200
            page = proxy.post(f"{prefix}/replay", replay_all(proxy), consumer="billing")
            assert page.headers["Location"] == "/tools/inbox/causes?watch=1"
