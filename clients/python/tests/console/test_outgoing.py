"""Refused outgoing messages, and effects with an unknown outcome."""
from urllib.parse import urlencode

import pytest
from consoles import sql, value

KEY = {"consumer": "news", "id": "issue-1"}
SKIP = {**KEY, "entry": "unsent", "action": "skip"}


def send_emails(count: int, keyed: bool = False) -> None:
    """An email's number is its body and its idempotency key."""
    sql("SELECT idem_register('news', owner => 'consumers')")
    sql("""SELECT idem_send_text('email', n::text, jsonb_strip_nulls(jsonb_build_object(
                      '$idem_send', jsonb_build_object('idempotency_key', n::text, 'ordering_key',
                                                       CASE WHEN %s THEN 'to-' || n %% 500 END))))
           FROM idem_claim('issue-1', 'news'), generate_series(1, %s) n""", keyed, count)


def refuse(error: str, *numbers: int) -> None:
    sql("""SELECT idem_unsent_fail(id, %s, retry => false) FROM idem_outbox
           WHERE message_id = 'issue-1' AND body = ANY (%s)""", error, [b"%d" % n for n in numbers])


def interrupt(*numbers: int) -> None:
    for number in numbers:
        sql("SELECT idem_begin(%s::text, 'news', lease => '0')", f"effect:{number}")
    refuse("no answer", *numbers)


def stored(parked: bool = False) -> list[int]:
    return sorted(int(body) for (body,) in sql(
        "SELECT body FROM idem_outbox WHERE message_id = 'issue-1' AND (parked IS TRUE) = %s",
        parked))


def answer(number: int, attempt: int = 1) -> str:
    return urlencode({"consumer": "news", "id": f"effect:{number}", "entry": f"attempt {attempt}"})


@pytest.mark.one_edition
def test_a_thousand_emails_in_ten_clicks(browser):
    send_emails(1000, keyed=True)
    refusals = {"no such user": range(1, 21), "mailbox full": range(21, 31), "spam": range(31, 36)}
    for error, numbers in refusals.items():
        refuse(error, *numbers)
    interrupt(36, 37)

    browser.click("See the causes")
    for error, numbers in refusals.items():
        browser.click("Dismiss…", within=error)
        browser.click(f"Dismiss {len(numbers)} outgoing messages")
    browser.element(f"[name='{answer(36)}'][value=done]").click()
    browser.element(f"[name='{answer(37)}'][value=redo]").click()
    browser.click("Record the answers")

    assert stored() == list(range(37, 1001))
    assert value("SELECT count(*) FROM idem_attention WHERE consumer = 'news'") == 0


def test_skipping_deletes_only_the_confirmed_message(operator):
    send_emails(20)
    refuse("no such user", 1)
    sql("SELECT idem_age('1 day')")
    assert "Skip the failed one… Dismiss…" in operator.get("/message", **KEY).text
    assert "19 untried" in operator.get("/message/settle", **SKIP | {"action": "dismiss"}).text
    page = operator.get("/message/settle", **SKIP)
    assert "no such user" in page.text
    form = {"outgoing": page.field("outgoing")}
    assert operator.post("/message/settle", form, **SKIP).status == 303
    assert stored() == list(range(2, 21))
    assert operator.get("/message/settle", **SKIP).status == 409

    refuse("mailbox full", 3)
    assert operator.post("/message/settle", form, **SKIP).status == 409
    form = {"outgoing": operator.get("/message/settle", **SKIP).field("outgoing")}
    refuse("spam", 2)
    assert operator.post("/message/settle", form, **SKIP).status == 409
    assert stored(parked=True) == [2, 3]


def test_an_effect_is_settled_from_its_message(browser):
    send_emails(3, keyed=True)
    interrupt(2)
    browser.find("issue-1")
    browser.click("See the attempt")
    browser.click("It happened: done…")
    browser.click("Done")
    assert (stored(), stored(parked=True)) == ([1, 3], [])


def test_a_refresh_does_not_clear_the_answers(operator):
    send_emails(2, keyed=True)
    refuse("mailbox full", 1)
    sql("SELECT idem_settle_cause('news', 'unsent', 'mailbox full', 'replay')")
    assert b"refresh" in operator.get("/causes", watch=1).body
    interrupt(2)
    assert b"refresh" not in operator.get("/causes", watch=1).body


def test_answers_are_recorded_together_or_not_at_all(operator, monitor):
    send_emails(2, keyed=True)
    interrupt(1, 2)
    assert "effect:1 An attempt never finished" in monitor.get("/causes").text
    assert operator.post("/effects", {answer(1): "done", answer(2, 7): "redo"}).status == 409
    for form in [{}, {"id=1": "done"}, {answer(1): "complete"}]:
        assert operator.post("/effects", form).status == 400
    assert stored(parked=True) == [1, 2]


@pytest.mark.one_edition
def test_an_inbox_of_version_1_5_gets_its_own_actions(operator):
    sql("""DROP SCHEMA inbox CASCADE; CREATE SCHEMA inbox;
           CREATE EXTENSION idem_inbox SCHEMA inbox VERSION '1.5'""")
    sql("SELECT idem_grant('ops', 'operator')")
    send_emails(3)
    interrupt(1)
    assert "effect:1 An attempt never finished" in operator.get("/causes").text
    assert "Replay Dismiss…" in operator.get("/message", **KEY).text
    assert "2 untried" in operator.get("/message/settle", **SKIP | {"action": "dismiss"}).text
    assert "It happened: complete" in operator.get("/message", consumer="news", id="effect:1").text
    sql("SELECT idem_fail('m', 'news', 'bug', ''), idem_set_key('m', 'news', 'k')")
    for page in (operator.get("/find", id="k"), operator.get("/keys")):
        assert "The first message is m" in page.text and "Dismiss the line" not in page.text
