"""Refused outgoing messages, and effects with an unknown outcome."""
import re
from urllib.parse import urlencode

import pytest
from consoles import DATABASE, add_mismatches, psql, sql, value

KEY = {"consumer": "news", "id": "issue-1"}
SKIP = {**KEY, "entry": "unsent", "action": "skip"}


def send_emails(count: int, keyed: bool = False) -> None:
    """An email's number is its body and its idempotency key."""
    sql("SELECT idem_register('news', owner => 'consumers')")
    sql("""SELECT idem_send_text('email', n::text, jsonb_strip_nulls(jsonb_build_object(
                      '$idem_send', jsonb_build_object('idempotency_key', n::text, 'ordering_key',
                                                       CASE WHEN %s THEN 'to-' || n %% 500 END))))
           FROM idem_claim('issue-1', 'news'), generate_series(1, %s) n
           UNION ALL SELECT NULL WHERE NOT idem_complete()""", keyed, count)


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


def test_untried_messages_are_discarded_and_never_dismissed(browser):
    send_emails(3)
    refuse("no such user", 1, 2, 3)
    browser.find("issue-1")
    browser.click("Dismiss…")
    sql("UPDATE idem_outbox SET error = NULL, cause = NULL, parked = NULL WHERE body <> '1'")
    sql("SELECT idem_age('1 day')")
    browser.click("Dismiss")
    assert "never tried" in browser.text() and (stored(), stored(parked=True)) == ([2, 3], [1])

    browser.click("Back to the message")
    assert browser.texts(".state .button") == ["Skip the failed one…", "Discard all…"]
    browser.click("Discard all…")
    assert "This deletes 3 messages, of which 2 have never been tried." in browser.text()
    browser.click("Discard")
    assert stored() == stored(parked=True) == []


def test_what_waits_behind_an_effect_is_no_failure_of_its_own(browser):
    sql("SELECT idem_reset()")
    send_emails(3)
    sql("SELECT idem_begin('effect:1', 'news', lease => '0')")
    refuse("no answer\nThe outcome of effect:1 is unknown.", 1)
    sql("SELECT idem_age('1 day')")
    browser.click("Overview")
    assert browser.text("h1") == "1 effect with an unknown outcome needs a decision"
    assert "outgoing" not in browser.text(".lead")
    browser.click("Causes")
    assert browser.texts(".copyable") == ["1"] and browser.texts(".list") == []
    browser.click("issue-1")
    assert "Dismiss…" not in browser.text()
    browser.click("Discard all…")
    assert "An effect among them has not finished" in browser.text()


def test_an_effect_is_settled_from_its_message(browser):
    send_emails(3, keyed=True)
    interrupt(2)
    browser.find("issue-1")
    browser.click("See the attempt")
    browser.click("It happened: done…")
    browser.click("Done")
    assert (stored(), stored(parked=True)) == ([1, 3], [])


def test_no_kind_of_entry_hides_another(operator, monitor):
    """Each kind fills a page, and is older than the next."""
    add_mismatches("billing", 60)
    sql("SELECT idem_begin('charge-' || n, 'mail', lease => '0') FROM generate_series(1, 60) n")
    for number in range(51):
        sql("SELECT idem_claim(%s::text, 'billing'), idem_complete(), idem_send('q', 'x')",
            f"sender-{number}")
    sql("SELECT idem_age('2 hours')")
    send_emails(51)
    interrupt(*range(1, 52))

    first, second = (operator.get("/causes", page=page).text for page in (1, 2))
    for text, counts in [("It happened", (50, 1)), ("An attempt never finished", (50, 11)),
                         ("No process has taken", (50, 1)), ("The same id came", (50, 11))]:
        assert (first.count(text), second.count(text)) == counts, text
    assert first.startswith("Causes · idem_inbox") and first.endswith("Next")
    assert first.index("unknown outcome 51 in all") < first.index("TimeoutError")
    assert "Key 1 " in monitor.get("/causes").text


def test_mismatches_do_not_hide_what_a_message_has_sent(operator):
    send_emails(40)
    refuse("mailbox full", 1)
    sql("""INSERT INTO idem_quarantine
           SELECT (jsonb_populate_record(q, jsonb_build_object(
                       'consumer_id', (SELECT consumer_id FROM idem_consumer WHERE name = 'news'),
                       'message_id', 'issue-1', 'fingerprint', int4send(n)))).*
           FROM idem_quarantine q, generate_series(1, 60) n""")
    assert "Outgoing messages are parked" in operator.get("/message", **KEY).text
    for (outgoing_id,) in sql("SELECT id FROM idem_outbox WHERE body IN ('1', '40')"):
        page = operator.get("/message", **KEY, content=f"unsent {outgoing_id}")
        assert b'aria-current="true">Outgoing to' in page.body


def test_a_cause_leads_to_the_decision(browser, operator):
    send_emails(3)
    interrupt(1, 2)
    sql("SELECT idem_begin('effect:elsewhere', 'news', lease => '0')")
    browser.find("issue-1")
    assert "Replay" not in browser.texts("main button")

    browser.open(operator.url("/causes", consumer="news"))
    assert browser.texts(".cause .button") == ["Settle…"]
    browser.click("Settle…")
    assert browser.texts("#unknown .copyable") == ["1", "2"]
    assert browser.texts("main .button") == ["Paste the provider's keys…"]
    browser.element(f"[name='{answer(1)}'][value=redo]").click()
    browser.click("Record the answers")
    assert (stored(), stored(parked=True)) == ([1, 3], [2])


def test_dismissing_a_cause_leaves_out_unfinished_effects(browser, operator):
    send_emails(5, keyed=True)
    interrupt(1)
    sql("SELECT idem_begin('effect:2', 'news', lease => '1 hour')")  # which is not unknown yet
    sql("SELECT idem_begin('effect:3', 'news'), idem_begin('effect:5', 'news')")
    sql("SELECT idem_abandon('effect:3', 'news', 1)")
    refuse("no answer", 2, 3, 4)
    refuse("spam", 5)
    browser.click("Causes")
    browser.click("Dismiss…", within="no answer")
    assert "This leaves out 2 effects whose attempt is unfinished" in browser.text()
    assert "The others will be deleted" in browser.text()
    browser.click("Dismiss 2 outgoing messages")
    assert browser.texts(".notice") == ["Left out 2 effects whose attempt is unfinished.",
                                        "Dismissed 2 messages."]
    assert stored(parked=True) == [1, 2, 5]

    browser.click("Dismiss…", within="no answer")
    assert browser.text("h1") == "None of these messages can be dismissed"
    assert browser.texts("main button") == []
    browser.click("Settle them instead.")
    assert browser.texts("#unknown .copyable") == ["1"]


def test_a_dismissal_samples_only_what_it_deletes(browser, operator):
    def sample(action):
        browser.open(operator.url("/cause", consumer="news", entry="unsent", cause="no answer",
                                  action=action))
        return sorted(browser.texts(".sample td:nth-child(2)"))

    send_emails(2, keyed=True)
    sql("SELECT idem_begin('effect:1', 'news', lease => '0')")
    refuse("no answer\nspared", 1)
    assert sample("dismiss") == [] and "Check that these errors" not in browser.text()
    refuse("no answer\ndeleted", 2)
    assert sample("dismiss") == ["no answer deleted"]
    assert sample("replay") == ["no answer deleted", "no answer spared"]


def test_a_dismissal_promises_nothing_about_what_it_leaves_out(operator):
    def page():
        return operator.get("/cause", consumer="news", entry="unsent", cause="no answer",
                            action="dismiss").text

    send_emails(503, keyed=True)  # 501 waits behind 1, and so on
    sql("SELECT idem_begin('effect:1', 'news', lease => '1 hour')")
    sql("SELECT idem_unsent_fail(id, 'no answer') FROM idem_outbox WHERE body = '1'")
    assert "1 retrying" in page() and not re.search("may yet succeed|releases|Settle", page())
    sql("UPDATE idem_outbox SET due_at = now() - interval '11 min' WHERE body = '1'")
    assert "1 stuck" in page() and "may yet succeed" not in page()
    refuse("no answer", 2)
    assert "This releases up to 2 later messages" in page()


@pytest.mark.one_edition
def test_an_inbox_of_3_0_keeps_its_unfinished_effects_too(operator):
    psql(DATABASE, """SET client_min_messages = warning; DROP SCHEMA inbox CASCADE;
                      CREATE SCHEMA inbox; CREATE EXTENSION idem_inbox SCHEMA inbox VERSION '3.0';
                      GRANT USAGE ON SCHEMA inbox TO ops;
                      SELECT inbox.idem_grant('ops', 'operator')""")
    cause = {"consumer": "news", "entry": "unsent", "cause": "no answer", "action": "dismiss"}
    send_emails(2)
    interrupt(1)
    refuse("no answer", 2)
    page = operator.get("/cause", **cause)
    form = {name: page.field(name) for name in ("messages", "until")}
    assert "This would delete effects" in operator.post("/cause", form, **cause).text
    assert stored(parked=True) == [1, 2]
    operator.post("/effects", {answer(1): "redo"})
    assert operator.post("/cause", form, **cause).status == 303
    assert (stored(), stored(parked=True)) == ([1], [])


def test_only_a_discard_warns_of_an_unfinished_effect(operator):
    def warns(**query):
        page = operator.get("/message/settle", **query)
        assert page.status == 200
        return "has not finished" in page.text

    send_emails(1)
    assert not warns(**KEY, entry="unsent", action="discard")
    interrupt(1)
    assert warns(**KEY, entry="unsent", action="discard")
    assert not warns(consumer="news", id="effect:1", entry="attempt 1", action="redo")


def test_a_redo_says_whether_anything_will_be_performed(browser):
    def redo(number):
        browser.find(f"effect:{number}")
        browser.click("It did not: redo…")
        warnings = browser.texts("p.warning")
        browser.click("Redo")
        assert "bandoned" not in browser.text()
        return [*warnings, *browser.texts(".notice"), browser.text(".state h2")]

    sql(f"ALTER DATABASE {DATABASE} SET client_min_messages = error")
    send_emails(4, keyed=True)
    interrupt(1, 2, 3, 4)
    assert redo(1) == ["Recorded that it did not happen.", "To be performed again"]
    sql("SELECT idem_settle('issue-1', 'news', 'unsent', 'discard')")
    before, after, _, state = redo(2)
    assert "has no outgoing message" in before and state == "Not performed"
    assert 'nothing will be performed for "effect:2"' in after and "first of" not in after

    browser.click("Causes")
    for number in (3, 4):
        browser.element(f"[name='{answer(number)}'][value=redo]").click()
    browser.click("Record the answers")
    assert browser.text(".notice").endswith("This is the first of 2 warnings.")


def test_a_replay_is_offered_where_it_helps(operator):
    def buttons():
        return re.findall(r"[A-Z]\w+…", operator.get("/causes", consumer="news").text)

    send_emails(2)
    interrupt(1)
    cause = {"consumer": "news", "entry": "unsent", "cause": "no answer"}
    assert "have it asked again" in operator.get("/cause", **cause).text
    assert "Replay 1 outgoing message" in operator.get("/cause", **cause, action="replay").text
    refuse("no answer", 2)
    assert buttons() == ["Settle…", "Replay…", "Dismiss…"]
    assert b">Replay</button>" in operator.get("/message", **KEY).body
    sql("SELECT idem_settle('effect:1', 'news', 'attempt 1', 'abandon')")
    assert buttons() == ["Replay…", "Dismiss…"]

    sql("SELECT idem_dead_attempt('order-4001', 'mail', 1, 'bug')")
    page = operator.get("/causes", consumer="mail")
    assert "Dismiss…" in page.text and "Replay" not in page.text


def test_a_colleagues_decision_costs_no_other_answer(browser):
    send_emails(4, keyed=True)
    interrupt(1, 2, 3, 4)
    browser.click("Causes")
    for number, action in [(1, "done"), (2, "done"), (3, "redo"), (4, "redo")]:
        browser.element(f"[name='{answer(number)}'][value={action}]").click()
    sql("SELECT idem_settle('effect:2', 'news', 'attempt 1', 'redo')")
    sql("SELECT idem_extend('effect:4', 'news', '1 hour', 1)")
    browser.click("Record the answers")

    assert browser.text("h1") == "Recorded 2 of 4 answers"
    assert sorted(browser.texts(".answers tbody tr")) == [
        "2 It was settled or tried again meanwhile. It happened",
        "4 Its lease has not ended, so it may still happen. It did not"]
    assert (stored(), stored(parked=True)) == ([2, 3], [4])
    browser.click("2")
    assert "Recorded as not done by postgres" in browser.texts(".history dd")


def test_skipped_answers_lead_back_to_the_causes(browser):
    send_emails(1, keyed=True)
    interrupt(1)
    browser.click("Causes")
    browser.element(f"[name='{answer(1)}'][value=done]").click()
    sql("SELECT idem_settle('effect:1', 'news', 'attempt 1', 'redo')")
    browser.click("Record the answers")
    assert browser.text("h1") == "Recorded 0 of 1 answer"
    browser.click("Back to the causes")
    assert browser.text("h1") == "Causes"


def test_malformed_answers_change_nothing(operator):
    send_emails(2, keyed=True)
    interrupt(1, 2)
    for form in [{}, {answer(2): "done", "id=1": "done"}, {answer(1): "complete"}]:
        assert operator.post("/effects", form).status == 400
    assert stored(parked=True) == [1, 2]
