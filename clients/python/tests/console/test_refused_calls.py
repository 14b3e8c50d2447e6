"""Leaving the calls that a provider has refused out of its log."""
import json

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
    boxes = browser.script("return [...document.querySelectorAll('.matched [name=omit]')]")
    for place in places:
        boxes[place].click()


def ticked(browser):
    return browser.texts(".matched label:has(:checked) .data")


def give_period(browser):
    browser.element("[name=start]").send_keys(ALL_TIME["start"])
    browser.element("[name=end]").send_keys(now())


def leave_out(browser, text, button="Leave them out"):
    browser.element("[name=containing]").send_keys(text)
    browser.click(button)


@pytest.mark.parametrize("back", [lambda browser: browser.click("Back"),
                                  lambda browser: browser.driver.back()], ids=["page", "browser"])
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


def test_the_last_step_does_what_it_has_shown(browser, operator):
    interrupt(1, 4)
    paste(browser, operator, *ROWS)
    tick(browser, 1, 3)
    browser.click("Continue…")
    browser.script("return fetch(arguments[0], {method: 'POST', body: new URLSearchParams("
                   "{csrf: document.querySelector('[name=csrf]').value, keys: arguments[1]})})",
                   operator.url("/effects/review", step="review", **EMAILS), key(2))  # another tab
    browser.click("Record 2 effects as done and redo 0")
    assert numbers_in("completed") == [1, 3]


def test_an_effect_is_done_if_one_of_its_records_remains(browser, operator):
    interrupt(1, 4)
    log = [f"{key(1)};sent", "Key;Status", f"{key(2)};{'x' * 300};<b>Refused", f"{key(3)};refused",
           f"{key(3)};sent"]
    paste(browser, operator, *log)
    assert browser.exact_texts(".matched > .data") == [log[0], *log[2:]] and ticked(browser) == []

    # A text that was typed is never passed over, and neither is a slip in it.
    leave_out(browser, "refuzed", "Continue…")
    assert browser.text(".notice").startswith('No record contains "refuzed"')
    leave_out(browser, "refused", "Continue…")
    assert browser.text(".notice") == 'Left out 2 of 4 records for containing "refused".'
    give_period(browser)
    browser.click("Continue…")
    assert f"because another record remains. The first is {key(3)}" in browser.text()
    browser.click("Record 2 effects as done and redo 2")
    assert (numbers_in("completed"), numbers_in("abandoned")) == ([1, 3], [2, 4])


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
        assert browser.text("h1") == "4 of 4 effects matched", name
        leave_out(browser, "refused")
        assert sorted(ticked(browser)) == sorted([key(2), key(4)]), name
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
