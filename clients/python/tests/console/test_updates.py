"""A page that keeps itself up to date, and what it says of a replay."""
import signal

import pytest
from consoles import sql
from selenium.webdriver.common.keys import Keys
from test_typed_text import allow_connections
from test_unknown_effects import interrupt, key


def replay(browser, cause, label):
    browser.click("Causes")
    browser.click("Replay…", within=cause)
    browser.click(label)


def wait_for_progress(browser, done):
    browser.wait_for("document.querySelector('progress')?.value == arguments[0]", done)


@pytest.mark.one_edition
def test_an_update_keeps_the_focus_the_notice_and_the_input(browser):
    interrupt(1, 1)
    replay(browser, "TimeoutError: the payment", "Replay 240 messages")
    browser.element("#search").send_keys("order-")
    browser.element("[value=redo]").click()
    browser.script("document.querySelector('.cause a.button[href*=ValueError]').focus()")

    # The causes above it change their order, one of them goes, and another effect arrives.
    sql("SELECT idem_settle_cause(consumer, entry, cause, 'dismiss') FROM idem_causes "
        "WHERE cause ~ '^NOT_FOUND'")
    sql("SELECT idem_fail(n, 'billing', 'new', 'x', retry => false) FROM generate_series(1, 9) n")
    interrupt(2, 2)
    sql("CALL run_application(238)")
    wait_for_progress(browser, 238)

    assert browser.texts(".count") == ["9", "3", "36", "2", "2"]
    assert browser.texts(".notice") == ["Replayed 240 messages."]
    assert browser.element("#search").get_attribute("value") == "order-"
    assert browser.texts(".effect:has(:checked) .copyable") == [key(1)]
    browser.navigate(lambda: browser.press(Keys.ENTER))
    assert browser.text("h1") == "Replay 3 messages?"


@pytest.mark.one_edition
def test_the_focus_never_passes_to_another_button(browser):
    browser.find("order-2001")
    browser.click("Replay")
    browser.script("document.querySelector('.state button').focus()")
    sql("SELECT idem_settle('order-2001', 'billing', 'letter', 'dismiss')")
    browser.wait_for("document.querySelector('.state button').textContent == 'Restore'")
    assert browser.script("return document.activeElement.tagName") == "BODY"


@pytest.mark.one_edition
def test_updates_go_on_after_an_outage(browser):
    replay(browser, "TimeoutError", "Replay 240 messages")
    assert not browser.element("#stale").is_displayed()
    allow_connections(False)
    try:
        browser.wait_for("!document.getElementById('stale').hidden")
    finally:
        allow_connections(True)
    sql("CALL run_application(5)")
    wait_for_progress(browser, 5)
    assert not browser.element("#stale").is_displayed()


@pytest.mark.one_edition
def test_an_update_without_an_answer_is_reported_wherever_the_page_is(browser, operators_console):
    browser.emulate(height=300)
    replay(browser, "TimeoutError", "Replay 240 messages")
    browser.script("scrollTo(0, document.body.scrollHeight)")
    operators_console.process.send_signal(signal.SIGSTOP)
    try:
        browser.wait_for("!document.getElementById('stale').hidden")
    finally:
        operators_console.process.send_signal(signal.SIGCONT)
    assert browser.script("return scrollY") > 300
    assert browser.script("return document.elementFromPoint(550, 30).id") == "stale"
    browser.wait_for("document.getElementById('stale').hidden")


@pytest.mark.one_edition
def test_no_link_drops_answers_without_asking(browser):
    def asks(label):
        return browser.asks_before(lambda: browser.click(label))

    def answer():
        browser.element("[value=redo]").click()

    interrupt(1, 51)
    replay(browser, "TimeoutError: the payment", "Replay 240 messages")
    for label in ("Stop updating", "Next"):
        answer()
        assert asks(label)
    assert not asks("Previous")
    answer()
    assert browser.asks_before(lambda: browser.find("order-1001"))
    browser.click("Causes")
    answer()
    assert not asks("Record the answers")


def test_an_update_takes_no_other_pages_notice(operator):
    operator.post("/message/settle", consumer="billing", id="order-1001", entry="letter",
                  action="dismiss")
    operator.request("GET", "/causes", {"watch": 1}, **{"Idem-Update": "yes"})
    assert "Dismissed." in operator.get("/causes").text


def test_a_replay_says_which_messages_failed_again(browser):
    def card():
        browser.click("Causes")
        return browser.text(".drain")

    replay(browser, "ValueError", "Replay 3 messages")
    sql("SELECT idem_retry_take('billing', 3)")
    assert card().startswith("Replay: 3 of 3 left")
    sql("SELECT idem_claim_retry('order-1001', 'billing'), idem_complete()")
    sql("SELECT idem_fail('order-1002', 'billing', 'another error', NULL)")
    assert "1 succeeded, 1 failed again · 1 waiting" in card()
    sql("SELECT idem_fail(message_id, consumer, error, NULL) FROM idem_attention "
        "WHERE message_id = 'order-1003'")
    assert card().startswith("Replay finished: 1 succeeded, 2 failed again")
    sql("SELECT idem_settle('order-1002', 'billing', 'letter', 'dismiss')")
    assert card().startswith("Replay finished: 1 succeeded, 1 failed again, 1 dismissed")


def test_a_replay_of_outgoing_messages_says_which_failed_again(browser):
    def headline():
        browser.click("Causes")
        return browser.text(".drain h2")

    replay(browser, "NOT_FOUND", "Replay 8 outgoing messages")
    ids = [row[0] for row in sql("SELECT id FROM idem_unsent_take('billing', 8)")]
    assert headline() == "Replay: 8 of 8 left"
    sql("SELECT idem_sent(%s::uuid[])", ids[:6])
    sql("SELECT idem_unsent_fail(id, 'another error') FROM idem_outbox")
    assert headline() == "Replay finished: 6 succeeded, 2 failed again"
    sql("SELECT idem_settle_cause('billing', 'unsent', 'another error', 'dismiss')")
    assert headline() == "Replay finished: 8 sent or deleted"


def test_a_deleted_outgoing_message_hides_no_failure_of_another(browser):
    replay(browser, "NOT_FOUND", "Replay 8 outgoing messages")
    ids = [row[0] for row in sql("SELECT id FROM idem_unsent_take('billing', 8)")]
    sql("SELECT idem_sent(%s::uuid[])", ids[:5])
    sql("SELECT idem_unsent_fail(%s, 'hopeless')", ids[5])
    sql("SELECT idem_unsent_fail(id, 'another error') FROM unnest(%s::uuid[]) id", ids[6:])
    sql("SELECT idem_settle_cause('billing', 'unsent', 'hopeless', 'dismiss')")
    browser.click("Causes")
    assert browser.text(".drain h2") == "Replay finished: 6 sent or deleted, 2 failed again"


def test_replaying_all_is_followed_too(browser):
    browser.click("Causes")
    browser.click("Replay all of billing…")
    browser.click("Replay 243 messages")
    sql("CALL run_application(243)")
    browser.click("Causes")
    assert browser.text(".drain h2") == "Replay finished: 240 succeeded, 3 failed again"
