"""Leaving the calls that a provider has refused out of its log."""
import json
from contextlib import contextmanager

import pytest
from consoles import sql
from test_unknown_effects import ALL_TIME, EMAILS, interrupt, key, now, numbers_in

pytestmark = pytest.mark.one_edition

STATUSES = {1: "sent", 2: "refused", 3: "sent", 4: "refused"}
ROWS = [f"{key(number)};{status}" for number, status in STATUSES.items()]


def type_log(browser, *lines):
    browser.script("arguments[0].value = arguments[1]", browser.element("#keys"), "\n".join(lines))
    browser.click("See how many match")


def paste(browser, operator, *lines):
    browser.open(operator.url("/effects/keys", **EMAILS))
    type_log(browser, *lines)


def tick(browser, *places):
    boxes = browser.script("return [...document.querySelectorAll('.matched [name=left_out]')]")
    for place in places:
        boxes[place].click()


def ticked(browser):
    return browser.texts(".matched label:has(:checked) .data")


def listed(browser):
    """The keys that the last page is going to record as done, and to redo."""
    return browser.texts("#done bdi.data"), browser.texts("#redo .copyable")


def settle_elsewhere(number):
    sql("SELECT idem_settle(%s::text, 'shop', 'attempt 1', 'done')", f"effect:{key(number)}")


@contextmanager
def another_tab(browser, operator):
    first = browser.driver.current_window_handle
    browser.driver.switch_to.new_window("tab")
    try:
        browser.open(operator.url("/effects/review", **EMAILS))
        yield
    finally:
        browser.driver.close()
        browser.driver.switch_to.window(first)


def give_period(browser):
    browser.element("[name=start]").send_keys(ALL_TIME["start"])
    browser.element("[name=end]").send_keys(now())


def leave_out(browser, text, button="Leave them out"):
    browser.element("[name=containing]").send_keys(text)
    browser.click(button)


@pytest.mark.parametrize("back", [lambda browser: browser.click("Back"),
                                  lambda browser: browser.back()], ids=["page", "browser"])
def test_going_back_keeps_the_ticks(browser, operator, back):
    interrupt(1, 5)
    paste(browser, operator, *ROWS)
    tick(browser, 1, 3)
    give_period(browser)
    browser.click("Continue…")
    assert browser.texts(".totals div") == ["Done 2", "Redone 3", "Still unknown 0"]
    back(browser)
    assert ticked(browser) == [key(2), key(4)]

    # A row that is added above them moves no tick.
    back(browser)
    type_log(browser, f"{key(5)};sent", *ROWS)
    assert ticked(browser) == [key(2), key(4)]
    browser.click("Continue…")
    assert numbers_in("completed") == []
    browser.click("Record 3 effects as done and redo 2")
    assert (numbers_in("completed"), numbers_in("abandoned")) == ([1, 3, 5], [2, 4])


def test_without_a_period_the_ticks_wait_for_the_next_visit(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    tick(browser, 1, 3)
    browser.click("Continue…")
    assert "2 effects stay unknown, because you have given no period" in browser.text()
    browser.click("Record 2 effects as done and redo 0")
    assert numbers_in("needs_reconciliation") == [2, 4]

    browser.click("Paste the provider's keys…")
    browser.click("See how many match")
    assert ticked(browser) == [key(2), key(4)]
    give_period(browser)
    browser.click("Continue…")
    browser.click("Record 0 effects as done and redo 2")
    assert numbers_in("abandoned") == [2, 4]

    interrupt(5, 5)
    browser.open(operator.url("/effects/keys", **EMAILS))
    assert browser.exact_texts("#keys") == [""]


def test_back_and_forward_while_the_list_changes(browser, operator):
    interrupt(1, 6)
    paste(browser, operator, *map(key, range(1, 7)))
    tick(browser, 1, 4)
    give_period(browser)
    browser.click("Continue…")
    settle_elsewhere(1)
    browser.back()
    assert browser.text("h1") == "5 of 5 effects matched" and ticked(browser) == [key(2), key(5)]

    settle_elsewhere(3)
    browser.forward()
    assert listed(browser) == ([key(4), key(6)], [key(2), key(5)])
    browser.back()
    tick(browser, 0)  # the operator takes one back
    browser.click("Continue…")
    browser.click("Record 3 effects as done and redo 1")
    assert numbers_in("abandoned") == [5]


def test_a_page_from_the_browsers_memory_is_loaded_again(browser, operator):
    """Browsers differ in whether they keep such a page."""
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    with another_tab(browser, operator):
        leave_out(browser, "refused")
    tick(browser, 0)
    assert not browser.asks_before(lambda: browser.navigate(lambda: browser.script(
        "dispatchEvent(new PageTransitionEvent('pageshow', {persisted: true}))")))
    assert ticked(browser) == [key(2), key(4)]


def test_ticks_outlast_the_back_button_and_other_logs(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    leave_out(browser, "refused")
    browser.back()
    assert ticked(browser) == [key(2), key(4)]

    paste(browser, operator, ROWS[0])
    browser.click("Continue…")
    paste(browser, operator, *(f"{row};one more column" for row in reversed(ROWS)))
    assert ticked(browser) == [key(4), key(2)]


def test_a_batch_keeps_its_records_while_it_is_settled(browser, operator):
    calls = [{"key": key(number), "status": status} for number, status in STATUSES.items()]
    interrupt(1, 4)
    paste(browser, operator, json.dumps([{"calls": calls[:2]}, {"calls": calls[2:]}]))
    leave_out(browser, "refused")
    settle_elsewhere(1)
    settle_elsewhere(4)
    browser.back()
    assert ticked(browser) == [key(2)]
    leave_out(browser, "refused")
    assert ticked(browser) == [key(2)]


def test_an_old_page_undoes_no_choice(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    with another_tab(browser, operator):
        tick(browser, 1)
        browser.click("Continue…")
    browser.click("Continue…")
    assert listed(browser) == ([key(1), key(3), key(4)], [])

    with another_tab(browser, operator):
        tick(browser, 1, 3)
        browser.click("Continue…")
    browser.click("Record 3 effects as done and redo 0")
    assert "Skipped 1" in browser.text() and numbers_in("completed") == [1, 3]


def test_ticks_that_were_not_sent_are_not_dropped_in_silence(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    tick(browser, 1)
    assert not browser.asks_before(lambda: browser.click("Leave them out"))
    assert not browser.asks_before(browser.back)
    tick(browser, 3)
    assert browser.asks_before(browser.forward)


def test_the_last_page_lists_every_decision(browser, operator):
    interrupt(1, 120)
    paste(browser, operator, *(f"{key(n)};{'sent' if n % 2 else 'refused'}" for n in range(1, 120)))
    leave_out(browser, "refused")
    give_period(browser)
    browser.click("Continue…")
    assert listed(browser) == (list(map(key, range(1, 121, 2))), list(map(key, range(2, 121, 2))))
    *_, refused, missing = browser.texts("#redo .effect")
    assert refused.endswith(f"order 118 Left out: {key(118)};refused")
    assert missing.endswith("order 120 It is not in the log.")
    assert "several records" not in browser.text()


def test_a_text_is_not_found_within_a_key(browser, operator):
    interrupt(1, 4)
    sql("""SELECT idem_begin('effect:Own-550', 'shop', lease => '0'), idem_enqueue_text(
                      'shop', 'email', '', '{"$idem_send": {"idempotency_key": "Own-550"}}')""")
    paste(browser, operator, f"{key(1).upper()};250", f"id={key(2).replace('-', '')};250",
          f"{key(3)};550", f"{key(4)};250;{key(99)}", "Own-550")
    for number in (1, 2, 99):
        leave_out(browser, key(number)[:8])
        assert ticked(browser) == []
    leave_out(browser, "550")
    assert ticked(browser) == [key(3)]
    for text in ("id=", key(4)):
        leave_out(browser, text)
    assert ticked(browser) == [key(2), key(3), key(4)]


def test_an_effect_with_several_records_has_one_tick(browser, operator):
    interrupt(1, 4)
    log = [f"{key(1)};sent", "Key;Status", f"{key(2)};{'x' * 300};<b>Refused", f"{key(3)};refused",
           f"{key(3)};sent"]
    paste(browser, operator, *log)
    assert browser.exact_texts(".matched > .data") == [*log[3:], log[0], log[2]]
    assert len(browser.texts(".matched label")) == 3

    # A text that was typed is never passed over, and neither is a slip in it.
    leave_out(browser, "refuzed", "Continue…")
    assert [notice[:28] for notice in browser.texts(".notice")] == ['No record contains "refuzed"']
    leave_out(browser, "refused", "Continue…")
    left_out, passed_over = browser.texts(".notice")
    assert left_out == 'Left out 1 of 3 effects for containing "refused".'
    assert passed_over.startswith('Passed over 1 with "refused" in only some records.')
    give_period(browser)
    browser.click("Continue…")
    assert "Some effects have several records" in browser.text()
    browser.click("Record 2 effects as done and redo 2")
    assert (numbers_in("completed"), numbers_in("abandoned")) == ([1, 3], [2, 4])


def test_a_log_of_events(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    assert browser.texts("[name=any_record]") == []
    paste(browser, operator, *(f"{key(number)};received" for number in STATUSES), *ROWS)
    browser.element("[name=any_record]").click()
    leave_out(browser, "refused")
    assert ticked(browser) == [key(2), key(4)] and len(browser.texts(".notice")) == 1


def test_the_notice_about_a_long_text_fits_into_the_cookie(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    text = " ".join(map(key, range(500)))
    browser.script("arguments[0].value = arguments[1]", browser.element("[name=containing]"), text)
    browser.click("Leave them out")
    assert [notice[:30] for notice in browser.texts(".notice")] == [
        f'No record contains "{text[:10]}']


def test_each_key_of_a_line_has_its_own_tick(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, " ".join(ROWS))
    assert len(browser.texts(".matched")) == 1
    browser.script("return [...document.querySelectorAll('.matched label')]"
                   ".find(e => e.textContent.includes(arguments[0]))", key(2)).click()
    browser.click("Continue…")
    browser.click("Record 3 effects as done and redo 0")
    assert numbers_in("completed") == [1, 3, 4]


def test_a_log_in_json(browser, operator):
    statuses = STATUSES | {98: "refused", 99: "sent"}  # the provider has other calls too
    calls = [{"to": f"reader{number}", "request": {"key": key(number)}, "status": status}
             for number, status in statuses.items()]
    with_headers = [{"mail": {"headers": [{"name": "To", "value": call["to"]},
                                          {"name": "Message-ID", "value": call["request"]["key"]}]},
                     "status": call["status"]} for call in calls]
    page = {"data": calls, "has_more": False}
    logs = {
        "one line": json.dumps(calls), "indented": json.dumps(calls, indent=2),
        "a page": json.dumps(page), "an indented page": json.dumps(page, indent=1),
        "pages": json.dumps([{"data": calls[:2]}, {"data": [calls[2], calls[3]]}]),
        "cut off": json.dumps(calls, indent=2)[:-30],
        "a call on each line": "\n".join(map(json.dumps, calls)),
        "one after another": "\n".join(json.dumps(call, indent=2) for call in calls),
        "lists of headers": "\n".join(map(json.dumps, with_headers)),
        "by key": json.dumps({key(number): status for number, status in statuses.items()}),
        "by status": json.dumps({"sent": [key(1), key(3)], "refused": [key(2), key(4)]}),
        "rows": json.dumps([[key(number), status] for number, status in statuses.items()]),
        "text after it": "\n".join(f'{{"key": "{key(number)}"}} {status}'
                                   for number, status in statuses.items()),
    }
    interrupt(1, 4)
    for name, log in logs.items():
        paste(browser, operator, log)
        assert browser.text("h1") == "4 of 4 effects matched" and ticked(browser) == [], name
        leave_out(browser, "refused")
        assert sorted(ticked(browser)) == sorted([key(2), key(4)]), name
        browser.script("document.querySelectorAll(':checked').forEach(box => box.click())")
        browser.click("Back")
    paste(browser, operator, logs["indented"])
    assert list(map(json.loads, browser.exact_texts(".matched > .data"))) == calls[:4]


def test_odd_json_loses_no_key(browser, operator):
    interrupt(1, 2)
    for log in [f'{{"key": "{key(1)}", "key": "{key(2)}"}}',
                f'[{{"key": "{key(1)}", "to": "\\ud800"}}, "{key(2)}"]',
                f'[{{"key": "{key(1)}"}}, {{"key": {key(2).replace("-", "")}}}]',
                "[" * 5000 + f'"{key(1)}", "{key(2)}"' + "]" * 5000,
                "[" * 400 + f'"{key(1)}", "{key(2)}"' + "]" * 400]:
        paste(browser, operator, log)
        assert browser.text("h1") == "2 of 2 effects matched", log[:100]


def test_a_list_of_own_keys_in_json_is_read_by_line(browser, operator):
    interrupt(1, 1)
    sql("""SELECT idem_begin('effect:own', 'shop', lease => '0'), idem_enqueue_text(
                      'shop', 'email', '', '{"$idem_send": {"idempotency_key": "own"}}')""")
    paste(browser, operator, json.dumps({"keys": [key(1), "own"]}, indent=2))
    assert browser.text("h1") == "2 of 2 effects matched"


def try_again(number):
    """A redo in SQL, whose attempt ends with an unknown outcome too."""
    record = f"effect:{key(number)}"
    sql("SELECT idem_settle(%s::text, 'shop', 'attempt 1', 'redo')", record)
    sql("SELECT idem_begin(%s::text, 'shop', lease => '0')", record)


@pytest.mark.parametrize("any_record", [False, True])
def test_a_choice_does_not_decide_a_later_attempt(browser, operator, any_record):
    log = [f"{key(number)} status=550" for number in (1, 2, 3)]
    interrupt(1, 3)
    paste(browser, operator, *log)
    leave_out(browser, "status=550")
    try_again(2)
    paste(browser, operator, *log, f"{key(2)} status=250")
    if any_record:
        browser.element("[name=any_record]").click()
    leave_out(browser, "status=550")
    give_period(browser)
    browser.click("Continue…")
    assert listed(browser) == ([], [key(1), key(3)])
    assert browser.texts(".totals div") == ["Done 0", "Redone 2", "Still unknown 1"]
    assert "1 effect was tried again after you left it out" in browser.text()
    browser.click("Record 0 effects as done and redo 2")

    browser.open(operator.url("/effects/review", **EMAILS))
    assert "1 effect was tried again" in browser.text() and ticked(browser) == [key(2)]
    tick(browser, 0)
    browser.click("Continue…")
    browser.click("Record 1 effect as done and redo 0")
    assert (numbers_in("completed"), numbers_in("abandoned")) == ([2], [1, 3])


def test_a_later_attempt_can_be_left_out_too(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    tick(browser, 1, 3)
    try_again(2)  # before the ticks are sent
    try_again(4)
    give_period(browser)
    browser.click("Continue…")
    assert listed(browser) == ([key(1), key(3)], [])
    browser.back()
    tick(browser, 1)  # "Leave out attempt 2 as well"
    browser.click("Continue…")
    assert listed(browser) == ([key(1), key(3)], [key(2)])
    browser.back()
    leave_out(browser, "refused")
    browser.click("Continue…")
    assert listed(browser) == ([key(1), key(3)], [key(2), key(4)])
    assert "tried again" not in browser.text()
    assert operator.post("/effects/review", {"left_out": "x"}, step="ask", **EMAILS).status == 400


def test_all_choices_are_counted_and_can_be_cleared(browser, operator):
    interrupt(1, 4)
    log = [f"{key(1)} status=250 size=550", f"{key(2)} status=550", f"{key(3)} status=250"]
    paste(browser, operator, *log, f"{key(4)} status=550")
    for text in ("550", "status=550"):
        leave_out(browser, text)
    assert "Left out in all: 3 of 4" in browser.text()

    paste(browser, operator, *log)
    tick(browser, 2)
    assert "Left out in all: 3 of 3" in browser.text()
    browser.click("Clear all choices")
    assert browser.text(".notice").startswith("Cleared all choices.")
    assert "Left out in all: 0 of 3" in browser.text()
    paste(browser, operator, *log, f"{key(4)} status=550")
    assert ticked(browser) == []
