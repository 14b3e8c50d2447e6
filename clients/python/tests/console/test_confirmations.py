"""A decision does what was confirmed, and its page says what happened."""
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from consoles import Client, connect, sql, value, wait_until
from test_refused_calls import paste
from test_unknown_effects import interrupt, key, numbers_in

IS_WAITING = """SELECT count(*) > 0 FROM pg_stat_activity
                WHERE usename = 'ops' AND wait_event_type = 'Lock'"""


def park(prefix, count):
    sql("""SELECT idem_fail(%s::text || n, 'mail', 'bug', 'x', retry => false)
           FROM generate_series(1, %s::int) n""", prefix, count)


def due():
    return [each for (each,) in sql("""SELECT message_id::text FROM idem_attention
                                       WHERE consumer = 'mail' AND due_at <= now() ORDER BY 1""")]


def send_form(browser, selector):
    """Does what the first click of a double click does, whose answer the browser discards."""
    url, fields = browser.script(
        "const form = arguments[0].form; return [form.action, [...new FormData(form)]]",
        browser.element(selector))
    client, parts = Client(url), urlsplit(url)
    client.cookie = "; ".join(f"{each['name']}={each['value']}"
                              for each in browser.driver.get_cookies())
    form = [(name, text.replace("\n", "\r\n")) for name, text in fields]
    return lambda: client.request("POST", parts.path, parse_qsl(parts.query), form)


def test_an_undo_runs_nothing_early(browser):
    due_times = "SELECT message_id::text, due_at FROM idem_attention WHERE consumer = 'shipping'"
    before = sorted(sql(due_times))
    browser.click("Causes")
    browser.click("Dismiss…", within="LookupError")
    browser.click("Dismiss 36 messages")
    browser.click("Dismissed")
    browser.click("Undo")
    assert "36 retrying" in browser.text() and "due now" not in browser.text()
    assert sorted(sql(due_times)) == before


def test_replaying_all_covers_only_what_was_counted(browser):
    park("old-", 4)
    browser.click("Causes")
    browser.click("Replay all of mail…")
    park("new-", 50)
    browser.click("Replay 4 messages")
    assert browser.text(".notice") == "Replayed 4 messages."
    assert due() == ["old-1", "old-2", "old-3", "old-4"]


def test_replaying_all_refuses_older_messages_that_were_not_counted(browser):
    park("old-", 3)
    sql("SELECT idem_settle('old-1', 'mail', 'letter', 'dismiss')")
    browser.click("Causes")
    browser.click("Replay all of mail…")
    sql("SELECT idem_settle('old-1', 'mail', 'letter', 'restore')")
    browser.click("Replay 2 messages")
    assert "You confirmed 2, but there are 3" in browser.text() and due() == []


def test_replaying_all_leaves_outgoing_messages_alone(browser):
    sql("""SELECT idem_claim('again-1', 'mail'), idem_complete(),
                  idem_unsent_fail(idem_send('q', 'x'), 'refused', false)""")
    sql("SELECT idem_forget('again-1', 'mail')")
    park("again-", 2)
    browser.click("Causes")
    browser.click("Replay all of mail…")
    browser.click("Replay 2 messages")
    assert browser.text(".notice") == "Replayed 2 messages." and due() == ["again-1", "again-2"]
    assert value("SELECT parked FROM idem_outbox WHERE message_id = 'again-1'")


@pytest.mark.one_edition
def test_a_double_click_shows_the_result_of_the_first(browser, operator):
    def click_twice(label, selector="button.danger"):
        assert send_form(browser, selector)().status < 400
        browser.click(label)
        return browser.texts(".notice")

    browser.click("Causes")
    browser.click("Dismiss…", within="TimeoutError")
    assert click_twice("Dismiss 240 messages") == ["Dismissed 240 messages."]
    assert value("SELECT count(*) FROM idem_resolution") == 1
    browser.click("Dismissed")
    assert click_twice("Undo", ".cause button") == ["Restored 240 messages."]
    # A new page makes a new decision, although its form asks for the same.
    browser.click("Dismiss…", within="TimeoutError")
    browser.click("Dismiss 240 messages")
    assert value("SELECT messages FROM idem_dismissals") == 240

    interrupt(1, 3)
    paste(browser, operator, key(1), key(2))
    browser.click("Continue…")
    assert click_twice("Record 2 effects as done and redo 0") == [
        "Recorded 2 effects as done, and 0 will be performed again."]


@pytest.mark.one_edition
def test_the_second_click_comes_while_the_first_runs(browser):
    browser.click("Causes")
    browser.click("Dismiss…", within="TimeoutError")
    first, second = send_form(browser, "button.danger"), send_form(browser, "button.danger")
    with ThreadPoolExecutor() as pool, connect() as blocker:
        blocker.execute("LOCK idem_resolution IN SHARE MODE")
        answers = [pool.submit(first), pool.submit(second)]
        wait_until(lambda: value(IS_WAITING))
    assert [answer.result().status for answer in answers] == [303, 303]
    assert value("SELECT count(*) FROM idem_resolution") == 1


def test_nothing_is_redone_while_its_lease_runs(browser, operator):
    attempt = {"consumer": "shop", "id": f"effect:{key(1)}", "entry": "attempt 1"}
    interrupt(1, 1, lease="1 day")
    sql("SELECT idem_begin('charge', 'shop', lease => '1 day')")
    sql("SELECT idem_age('2 hours')")
    for record, offer in [(key(1), "It happened: done…"), ("charge", "It happened: complete…")]:
        browser.find(record)
        assert browser.texts(".state .button") == [offer]
        assert "It may still happen until its lease ends" in browser.text()

    # The lease has ended, and is renewed while the operator reads the question.
    sql("SELECT idem_age('1 day')")
    browser.find(key(1))
    browser.click("It did not: redo…")
    sql("SELECT idem_extend(%s::text, 'shop', '1 hour', 1)", attempt["id"])
    browser.click("Redo")
    assert browser.text("h1") == "This attempt may still be running"
    assert operator.get("/message/settle", **attempt, action="redo").status == 409
    assert operator.post("/message/settle", **attempt, action="abandon").status == 409
    assert "it may still happen" in operator.post("/effects", {urlencode(attempt): "redo"}).text
    assert numbers_in("in_progress") == [1]


def test_a_message_shows_the_decisions_on_many(browser):
    def decisions(message_id):
        browser.find(message_id)
        return [text.partition(",")[0] for text in browser.texts(".bulk dd")]

    def decide(cause, action):
        sql("""SELECT idem_settle_cause(consumer, entry, cause, %s) FROM idem_causes
               WHERE starts_with(cause, %s)""", action, cause)

    decide("TimeoutError", "dismiss")
    sql("SELECT idem_undo_dismissal(consumer, dismissed_at) FROM idem_dismissals")
    decide("ValueError", "dismiss")
    decide("TimeoutError", "replay")
    decide("NOT_FOUND", "replay")
    sql("SELECT idem_fail('later', 'billing', 'bug', 'x')")

    restored = "240 messages restored by postgres"
    assert decisions("order-2001") == [
        "240 messages dismissed by postgres", restored, "240 messages replayed by postgres"]
    assert "with the cause TimeoutError" in browser.text(".bulk")
    assert decisions("order-1001") == [restored, "3 messages dismissed by postgres"]
    assert decisions("order-3001") == ["8 outgoing messages replayed by postgres"]
    assert decisions("later") == decisions("order-6001") == []

    # Neither message has ever had the cause that is replayed.
    sql("""SELECT idem_claim('sender', 'billing'), idem_complete(),
                  idem_unsent_fail(idem_send('q', 'x'), 'refused', false)""")
    decide("refused", "replay")
    decide("TimeoutError", "replay")
    sql("SELECT idem_retry_take('billing', 300)")
    sql("SELECT idem_fail('later', 'billing', 'bug', 'x')")
    assert decisions("later") == []
    assert decisions("order-3001") == ["8 outgoing messages replayed by postgres"]
