"""What the console shows of effects with an unknown outcome, and settling many by their keys."""
import html
import json
import re
import subprocess
import uuid
from hashlib import md5
from urllib.parse import urlencode

import pytest
from consoles import DATABASE, TOP, sql, value, wait_until
from selenium.webdriver.common.keys import Keys

EMAILS = {"consumer": "shop", "name": "email"}
ALL_TIME = {"start": "2000-01-01 00:00"}


def key(number, name="email"):
    return str(uuid.UUID(md5(f"{name}{number}".encode()).hexdigest()))


def interrupt(first, last, name="email", lease="0", has_raised=True):
    """Leaves what a runner does if an effect times out, or else if its process dies."""
    sql("SELECT idem_register('shop', owner => 'consumers')")
    sql("""CREATE OR REPLACE FUNCTION send_one(n int, name text, lease interval, has_raised bool)
           RETURNS void LANGUAGE plpgsql AS $$
           DECLARE
               key uuid := md5(name || n);
               id uuid;
           BEGIN
               PERFORM idem_claim(name || '-' || n, 'shop');
               id := idem_send_text(name, 'Thank you for order ' || n, jsonb_build_object(
                   'to', 'reader' || n || '@example.org',
                   '$idem_send', jsonb_build_object('idempotency_key', key)));
               PERFORM idem_complete();
               PERFORM idem_begin('effect:' || key, 'shop', lease => lease);
               PERFORM idem_unsent_fail(id, format(
                   E'TimeoutError: timed out\\nThe outcome of effect:%s is unknown.', key))
               WHERE has_raised;
           END $$""")
    sql(f"""DO $$ BEGIN FOR n IN {first} .. {last} LOOP
                PERFORM send_one(n, '{name}', '{lease}', {has_raised}); COMMIT;
            END LOOP; END $$""")


def now():
    return str(value("SELECT clock_timestamp()"))


def take_over(number):
    """As when was_done cannot tell."""
    sql("SELECT idem_takeover(%s::text, 'shop', '0')", f"effect:{key(number)}")


def numbers_in(state, name="email"):
    ids = {row[0] for row in sql("SELECT message_id::text FROM idem_inbox WHERE state = %s", state)}
    return [number for number in range(100) if f"effect:{key(number, name)}" in ids]


def form_of(page):
    """The hidden fields of the last step."""
    return {name: html.unescape(text) for name, text
            in re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page.body.decode())}


def paste(operator, *lines, **scope):
    """Returns the second step."""
    form = {"keys": "\r\n".join(lines)}
    return operator.follow(operator.post("/effects/keys", form, **scope or EMAILS))


def last_step(operator, form, **scope):
    operator.post("/effects/keys", {"keys": form["keys"]}, **scope or EMAILS)
    return operator.follow(
        operator.post("/effects/review", form, step="confirm", **scope or EMAILS))


def confirm(operator, page, **scope):
    return operator.post("/effects/confirm", form_of(page), **scope or EMAILS)


def run_script(name, **variables):
    """Returns its warnings."""
    options = [f"--set={variable}={text}" for variable, text in variables.items()]
    script = TOP / f"restore/idem_inbox_{name}.sql"
    return subprocess.run(["psql", "-X", "-d", DATABASE, *options, "-f", script],
                          capture_output=True, text=True, check=True).stderr


def test_an_effect_shows_what_it_was(browser, operator, monitor):
    interrupt(1, 1)
    interrupt(2, 2, has_raised=False)
    interrupt(3, 3, lease="1 hour")
    interrupt(4, 4, "payment")
    sql("SELECT idem_settle('payment-4', 'shop', 'unsent', 'discard')")
    sql("UPDATE idem_outbox SET body = repeat('é', 500)::bytea WHERE message_id = 'email-2'")
    sql(r"UPDATE idem_outbox SET body = '\x00ff' WHERE message_id = 'email-3'")
    browser.open(operator.url("/causes", consumer="shop"))

    timed_out, died, leased, deleted = browser.texts(".effects .effect")
    assert timed_out.startswith("email for email-1 · shop · attempt 1 · began")
    assert timed_out.endswith(
        f"Key {key(1)} Error TimeoutError: timed out Headers to: reader1@example.org"
        " Body Thank you for order 1 It happened It did not")
    assert "None was stored" in died and f"Body {'é' * 80}… It" in died
    assert "binary, 2 bytes It happened It may still happen until its lease ends" in leased
    assert deleted.startswith("Its message was deleted · shop")
    assert "2 with an unknown outcome" in browser.text(".cause")
    assert "retrying" not in browser.text(".cause")

    browser.element(".copyable").click()
    assert browser.script("return getSelection().toString()") == key(1)
    browser.find(key(1))
    assert "This is the effect email of the message email-1" in browser.text()

    seen = monitor.get("/causes", consumer="shop").text
    assert key(1) in seen and not re.search("reader|Thank you|Paste|It happened", seen)


def test_an_effect_that_will_be_repeated_needs_no_decision(operator, monitor):
    def decisions():
        return [re.findall(r"(\d+) effects? with an unknown outcome", role.get("/").text)
                for role in (operator, monitor)]

    def attempt(role):
        return role.get("/message", consumer="shop", id=f"effect:{key(1)}").text

    interrupt(1, 1)
    interrupt(2, 2, lease="10 min")  # a repetition is running
    sql("""UPDATE idem_outbox SET due_at = now() + '10 s',
           error = error || ' A runner may repeat the call within 1800 seconds of the first.'
           WHERE destination = 'email' AND error ~ 'is unknown.$'""")
    assert decisions() == [[], []]
    for role in (operator, monitor):
        causes = role.get("/causes", consumer="shop").text
        assert "2 retrying" in causes and not re.search("unknown|Unfinished", causes)
        page = attempt(role)
        assert "Being repeated" in page and ("TimeoutError" in page) == (role is operator)
        assert "Next try" in page and "It happened" not in page

    sql("UPDATE idem_outbox SET parked = true, due_at = 'infinity' WHERE message_id = 'email-1'")
    assert decisions() == [["1"], ["1"]]
    assert "It happened" in attempt(operator) and "never finished" in attempt(monitor)
    assert f"Key {key(1)}" in monitor.get("/causes", consumer="shop").text
    sql("SELECT idem_replay('shop')")
    assert decisions() == [[], []]
    sql("SELECT idem_age('30 min')")
    assert decisions() == [["2"], ["2"]]


@pytest.mark.parametrize("stopped_for", ["11 min", "3 days"])
def test_failed_messages_are_stuck_once_their_relay_has_stopped(operator, monitor, stopped_for):
    def headline(role):
        return re.search("<h1>(.*?)</h1>", role.get("/").body.decode())[1]

    sql("SELECT idem_reset(), idem_register('shop', owner => 'consumers')")
    # One incoming message has sent all three, so idem_attention has at most one entry for them.
    sql("""DO $$ BEGIN
               PERFORM idem_claim('order-1', 'shop');
               PERFORM idem_send_text('to-' || n, 'x') FROM generate_series(1, 3) n;
               PERFORM idem_complete();
           END $$""")
    sql("SELECT idem_unsent_fail(id, 'connection refused') FROM idem_outbox")
    sql("UPDATE idem_outbox SET due_at = now() - interval '9 min', held = NULL")
    assert headline(monitor) == headline(operator) == "3 outgoing messages are being retried"

    sql("UPDATE idem_outbox SET due_at = now() - %s::interval", stopped_for)
    assert headline(monitor) == headline(operator) == "3 outgoing messages are stuck"
    assert not re.search("(is|are) being retried", monitor.get("/").text)


def test_an_effect_is_stuck_only_if_no_repetition_is_coming(operator, monitor):
    def headlines():
        return {re.search("<h1>(.*?)</h1>", role.get("/").body.decode())[1]
                for role in (operator, monitor)}

    def pages():
        return " ".join(role.get("/message", consumer="shop", id=each).text
                        for role in (operator, monitor) for each in ("email-1", f"effect:{key(1)}"))

    def due_in(time):
        sql("UPDATE idem_outbox SET due_at = now() + %s::interval WHERE message_id = 'email-1'",
            time)

    def expect_calm():
        assert headlines() == {"2 outgoing messages are being retried"}
        assert "Its effect is being repeated" in pages()
        assert not re.search("stuck|overdue|has not finished|It happened", pages())

    sql("SELECT idem_reset()")
    interrupt(1, 1)
    interrupt(2, 2, lease="5 hours")  # a repetition is running
    sql("""UPDATE idem_outbox SET due_at = now() + '5 hours',
           error = error || ' A runner may repeat the call within 86340 seconds of the first.'""")
    expect_calm()
    sql("SELECT idem_age('2 hours')")  # which gives the attempts the reason "unsent"
    due_in("-9 min")
    expect_calm()

    due_in("-11 min")
    assert headlines() == {"1 outgoing message is stuck"}
    assert pages().count("Its repetition is overdue") == 2 and "message is stuck" in pages()
    assert "nothing to decide" not in pages()

    sql("UPDATE idem_outbox SET parked = true, due_at = 'infinity' WHERE message_id = 'email-1'")
    assert headlines() == {"1 effect with an unknown outcome needs a decision"}
    assert "1 outgoing message is being retried" in operator.get("/").text
    sql("SELECT idem_replay('shop'), idem_age('1 day')")
    sql("UPDATE idem_outbox SET due_at = now() + '1 min'")
    assert headlines() == {"2 effects with an unknown outcome need a decision"}
    assert "being re" not in operator.get("/").text.partition("Backlog")[0] + pages()


def test_the_overview_counts_an_effect_once(browser, monitor):
    interrupt(1, 12)
    interrupt(13, 15, has_raised=False)
    interrupt(16, 19, lease="1 day")
    sql("SELECT idem_age('2 hours')")
    interrupt(20, 21, lease="1 day")
    browser.click("Overview")

    assert browser.text("h1") == "21 effects with an unknown outcome need a decision"
    assert browser.text(".lead").startswith(
        "245 other messages need a decision. 8 other outgoing messages are stuck.")
    assert [row for row in browser.texts(".backlog tr") if row.startswith("shop 21 0 0 0 0 0 0 ")]
    assert sum(map(int, browser.texts(".chart td:nth-child(2)"))) == 21 + 245 + 36
    (failing,) = [card for card in browser.texts(".failing") if "shop" in card]
    assert "Its first outgoing message failed" in failing
    browser.click("shop")
    assert browser.texts("main h2")[0].endswith("21 in all") and browser.texts(".list") == []

    seen = monitor.get("/").text
    assert "15 effects with an unknown outcome" in seen and "which may be those effects" in seen


def test_pasting_keys_and_redoing_the_others(browser, operator):
    interrupt(1, 8)
    interrupt(1, 2, "payment")
    browser.click("See the causes")
    browser.navigate(browser.element(".group a[href$='name=email']").click)
    browser.element("#keys").send_keys("\n".join(f"<{key(n)}@shop.example>" for n in (1, 2, 3, 99)))
    browser.click("See how many match")
    assert browser.text("h1") == "3 of 8 effects matched" and numbers_in("completed") == []

    browser.element("[name=start]").send_keys(ALL_TIME["start"])
    browser.navigate(lambda: browser.element("[name=end]").send_keys(now(), Keys.ENTER))
    assert browser.text("h1") == "Record 3 effects as done and redo 5?"
    assert numbers_in("completed") == numbers_in("abandoned") == []
    take_over(3)
    take_over(4)
    browser.click("Record 3 effects as done and redo 5")
    assert browser.texts(".notice") == [
        "Recorded 2 effects as done, and 4 will be performed again.",
        "Skipped 2 that had been settled or tried again meanwhile, or that you had changed on"
        " another page."]

    assert numbers_in("completed") == [1, 2] and numbers_in("abandoned") == [5, 6, 7, 8]
    assert numbers_in("needs_reconciliation") == [3, 4]
    assert numbers_in("needs_reconciliation", "payment") == [1, 2]
    assert value("SELECT count(*) FROM idem_outbox WHERE destination = 'email'") == 6


def test_a_redo_keeps_to_the_period(operator):
    interrupt(1, 2)
    start = now()
    take_over(2)  # its first attempt is older than the log
    interrupt(3, 6)
    interrupt(7, 7, lease="1 hour")
    period = {"keys": key(3), "start": start, "end": now()}
    take_over(4)  # was_done may have had it performed after the export
    interrupt(8, 8)

    page = last_step(operator, period)
    assert "as done and redo 2?" in page.text and "5 effects stay unknown" in page.text
    # Its process was only cut off from the database.
    sql("SELECT idem_extend(%s::text, 'shop', '1 hour', 1)", f"effect:{key(5)}")
    assert confirm(operator, page).status == 303
    assert numbers_in("abandoned") == [6]


def test_a_log_that_lacks_completed_effects_of_its_period_is_questioned(operator):
    def complete(number):
        interrupt(number, number)
        sql("SELECT idem_complete(%s::text, 'shop', attempt => 1)", f"effect:{key(number)}")

    def preview(*numbers):
        keys = "\n".join(map(key, numbers))
        return last_step(operator, period | {"keys": keys}).text

    complete(1)
    start = now()
    complete(2)
    complete(3)
    interrupt(4, 5)
    sql("SELECT idem_settle(%s::text, 'shop', 'attempt 1', 'done')", f"effect:{key(4)}")  # canceled
    period = {"start": start, "end": now()}
    complete(6)

    assert re.search(f"The log lacks 1 of the effects .*{key(2)}", preview(3))
    assert "and redo 1?" in preview(2, 3) and "The log lacks" not in preview(2, 3)


def test_an_empty_log_redoes_nothing(operator):
    interrupt(1, 2)
    period = ALL_TIME | {"end": now()}
    confirmed = form_of(last_step(operator, period | {"keys": key(1)}))
    empty = {"keys": " \r\n"}
    assert "an empty log" in paste(operator, empty["keys"]).text
    assert "settles none" in last_step(operator, period | empty).text
    operator.post("/effects/confirm", confirmed, **EMAILS)
    assert numbers_in("abandoned") == []


def test_a_redo_after_a_restore_needs_the_period_that_the_page_shows(operator, tmp_path):
    def ask(start, end):
        period = {"keys": key(99), "start": start, "end": end}
        return last_step(operator, period)

    interrupt(1, 2, has_raised=False)
    sql("SELECT idem_import(%s::text, 'shop')", f"effect:{key(99)}")
    sql("SELECT idem_age('2 hours')")
    run_script("save", file=tmp_path / "old.tsv")
    for number in (1, 2):  # the backup has their messages, but no attempts
        sql("SELECT idem_abandon(%s::text, 'shop', 1)", f"effect:{key(number)}")
    restored_at = now()
    run_script("carry_over", file=tmp_path / "old.tsv")
    listed = operator.get("/causes", consumer="shop").text
    assert "A restore has carried" in listed and "may have died" not in listed
    take_over(2)

    shown = "complete from (.*? UTC) until (.*? UTC)"
    refusal = ask(restored_at, now()).text
    assert "settles none" in refusal
    start, end = re.search(shown, paste(operator, key(99)).text).groups()
    assert re.search(shown, refusal).groups() == (start, end)
    wait_until(lambda: value("SELECT now() >= %s::timestamptz", end))
    confirm(operator, ask(start, end))
    assert numbers_in("abandoned") == [1, 2]


def test_the_needed_period_begins_with_the_oldest_effect_that_is_not_done(operator):
    interrupt(1, 1)
    sql("SELECT idem_age('2 hours')")
    start = now()
    interrupt(2, 2)
    page = last_step(operator, {"keys": key(2), "left_out": f"1 {key(2)}", "start": start,
                                "end": now()})
    shown = "complete from (.*? UTC)"
    assert re.search(shown, page.text)[1] == re.search(shown, paste(operator, key(2)).text)[1]


def test_a_period_may_be_pasted_with_spaces_around_it(operator):
    interrupt(1, 2)
    period = {"keys": key(1), "start": " 2000-01-01 00:00 UTC ", "end": f" {now()} "}
    assert "as done and redo 1?" in last_step(operator, period).text


def test_a_bad_period_loses_no_keys(operator):
    interrupt(1, 2)
    for start, end, complaint in [
        ("01/02/2020", now(), "is not a time"), (now(), "2000-01-01", "The period is empty"),
        ("2000-01-01 00:00 UTC", "9999-01-01", "ends in the future"),
        ("2000-01-01", "", "The period is incomplete"),
    ]:
        period = {"keys": key(1), "start": start, "end": end}
        page = last_step(operator, period)
        assert page.status == 400 and complaint in page.text
        assert (page.field("start"), page.field("end")) == (start, end)
        assert "1 of 2 effects matched" in page.text
        form = {"decisions": json.dumps({f"effect:{key(2)}": [1, "redo"]})}
        assert operator.post("/effects/confirm", form, **EMAILS).status == 400
    last_step(operator, {"keys": key(1), "start": "", "end": ""})
    for decisions in ["", "[1]", "{}"]:
        assert operator.post("/effects/confirm", {"decisions": decisions}, **EMAILS).status == 400


@pytest.mark.one_edition
def test_keys_as_providers_and_spreadsheets_write_them(operator):
    interrupt(1, 9)
    for own in ["250", "order 7", "a@b", f"refund-{key(9)}"]:
        sql("""SELECT idem_enqueue_text('shop', 'email', '', jsonb_build_object(
                          '$idem_send', jsonb_build_object('idempotency_key', %s::text))),
                      idem_begin('effect:' || %s, 'shop', lease => '0')""", own, own)
    page = paste(
        operator, "\ufeffMessage-ID;Status", f" {key(1)} ", f"effect:{key(2)}", key(2), "",
        f'"<{key(3)}@shop.example>";"250"', f"17:05\t{key(4).upper()}\tsent",
        key(5).replace("-", ""), f"postfix/cleanup[250]: 4F2: message-id=<{key(6)}@shop.example>",
        key(7)[:-1], '"<order 7@shop.example>"', "a@b", f"refund-{key(9)}")
    assert "No key was recognized in 2 of 12 lines" in page.text
    confirm(operator, operator.get("/effects/confirm", **EMAILS))
    left = sql("SELECT substr(message_id, 8) FROM idem_attention WHERE consumer = 'shop'")
    assert {each for (each,) in left} == {key(7), key(8), key(9), "250"}


def test_a_log_without_a_key_of_the_consumer_redoes_nothing(operator, tmp_path):
    interrupt(1, 3)
    sql("SELECT idem_settle(%s::text, 'shop', 'attempt 1', 'done')", f"effect:{key(1)}")
    sql("SELECT idem_import(id, 'shop') FROM unnest(%s::text[]) id",
        ["effect:order 7", f"effect:{key(7).upper()}"])
    sql("SELECT idem_import(%s::text, 'billing')", f"effect:{key(97)}")
    (tmp_path / "keys.csv").write_text(key(98))  # the same slip, made in a restore
    run_script("carry_over", provider_keys=tmp_path / "keys.csv", consumer="shop")
    period = ALL_TIME | {"end": now()}
    for own in (key(1), "<order 7@shop.example>", f"250 OK {key(7)}"):
        page = last_step(operator, period | {"keys": own})
        assert "Record 0 effects as done and redo 2?" in page.text
    confirmed = form_of(page)

    for foreign in ("Message-ID", "0100018d-relay,delivered\0" * 500, key(97), key(98), key(99)):
        preview = paste(operator, foreign)
        assert "no key of this consumer" in preview.text and "Continue" not in preview.text
        assert "settles none" in last_step(operator, period | {"keys": foreign}).text
        operator.post("/effects/confirm", confirmed, **EMAILS)
    assert "None of the pasted UUIDs" in preview.text and numbers_in("abandoned") == []

    attempt = urlencode({"consumer": "shop", "id": f"effect:{key(2)}", "entry": "attempt 1"})
    operator.post("/effects", {attempt: "redo"})
    assert numbers_in("abandoned") == [2]


def test_a_carried_effect_is_not_called_deleted_before_its_message_is_resent(operator, tmp_path):
    interrupt(1, 2)
    sql("SELECT idem_age('3 days')")
    began = value("SELECT min(received_at AT TIME ZONE 'UTC') FROM idem_inbox"
                  " WHERE message_id = %s::text", f"effect:{key(1)}")
    run_script("save", file=tmp_path / "old.tsv")
    sql("SELECT idem_reset()")
    run_script("carry_over", file=tmp_path / "old.tsv")

    listed = operator.get("/causes", consumer="shop").text
    preview = paste(operator, key(1), consumer="shop").text
    own_page = operator.get("/message", consumer="shop", id=f"effect:{key(1)}").text
    for text in (listed, preview, own_page):
        assert "A restore has carried" in text and "is resent" in text
        assert not re.search("w(as|ere) deleted|deletes their|nothing to perform", text)
    assert f"{began:%Y-%m-%d %H:%M:%S} UTC Attempt began" in own_page


def test_an_effect_without_its_message_is_not_redone(operator):
    interrupt(1, 2)
    for incoming in ("email-1", "email-2"):
        sql("SELECT idem_settle(%s::text, 'shop', 'unsent', 'discard')", incoming)
    page = paste(operator, key(1), consumer="shop")
    assert "nothing to perform again" in page.text
    page = last_step(operator, ALL_TIME | {"end": now(), "keys": key(1)}, consumer="shop")
    assert "Record 1 effect as done and redo 0?" in page.text
    confirm(operator, page, consumer="shop")
    assert numbers_in("completed") == [1] and numbers_in("abandoned") == []


def test_only_the_consumers_operator_settles(operator, monitor):
    interrupt(1, 1)
    form = form_of(last_step(operator, {"keys": key(1)}))
    del form["csrf"]
    sql("SELECT idem_register('shop', owner => 'app')")
    page = operator.get("/causes", consumer="shop").text
    assert "reader1@example.org" in page and "Paste" not in page
    for client in (operator, monitor):
        assert client.get("/effects/keys", **EMAILS).status == 403
        assert client.post("/effects/confirm", form, **EMAILS).status == 403
    assert numbers_in("completed") == []
