"""Whatever a message contains stays text."""
import json

from consoles import connect, psql, sql, value

# It has no digits and no pair of quotes, so that a cause keeps all of it.
MARKUP = "</textarea></pre></title>\"><b onclick=x>{{a}}&amp;%s<img src=x>"
CONSUMER = f"{MARKUP} consumer"
FOREIGN = "b, img, body script, script:not([src^='/static/']), [onclick]"
ODD_ID = f"../?a=b&c#d %41+\\ '{MARKUP}\r\nsecond line\n"


def store_markup():
    role = MARKUP.replace('"', '""')[:60]
    headers = json.dumps({MARKUP: MARKUP, "nested": [MARKUP]})
    psql("postgres", f'SET client_min_messages = warning; DROP ROLE IF EXISTS "{role}"; '
                     f'CREATE ROLE "{role}" IN ROLE app')
    sql("SELECT idem_register(%s, owner => 'consumers')", CONSUMER)
    with connect(application_name=MARKUP[:60]) as connection:
        connection.execute(f'SET ROLE "{role}"')
        content = {"id": ODD_ID, "consumer": CONSUMER, "text": MARKUP, "body": MARKUP.encode(),
                   "headers": headers}
        for statement in [
            "SELECT idem_fail(%(id)s::text, %(consumer)s, %(text)s, %(body)s, %(headers)s)",
            "SELECT idem_begin(%(text)s || 'attempt', %(consumer)s, lease => '0')",
            """SELECT idem_claim(%(text)s || 'sender', %(consumer)s, 'first'),
                      idem_unsent_fail(idem_send(%(text)s, %(body)s, %(headers)s),
                                       %(text)s, false), idem_complete()""",
            """SELECT idem_fail(%(text)s || 'sender', %(consumer)s, %(text)s, %(body)s,
                                %(headers)s, 'second')""",
        ]:
            connection.execute(statement, content)
            connection.commit()
    # The health check names consumers whose retries are overdue.
    sql("SELECT idem_age('15 min')")


def test_markup_in_every_field(browser, operator):
    def shows(selector, text=MARKUP):
        assert browser.texts(FOREIGN) == []
        assert any(text in each for each in browser.exact_texts(selector)), browser.text()

    store_markup()
    browser.click("Overview")
    shows(".backlog a")
    shows(".warning-edge .lines")
    browser.click(CONSUMER)
    for selector in ["h1", ".cause h2", ".cause .consumer", ".list a"]:
        shows(selector)

    browser.click(f"Dismiss 1 of {CONSUMER}…")
    shows(".consumer")
    shows(".list a")
    browser.click("Cancel")

    browser.click(MARKUP + "attempt")
    shows("title")
    shows(".facts", MARKUP[:55])
    browser.click("It happened: complete…")
    shows("h2")
    browser.click("Complete")

    browser.find(MARKUP + "sender")
    for selector in ["h1", ".error-text", "pre.body", ".headers dt", ".headers dd"]:
        shows(selector)
    browser.navigate(browser.element(".tabs a:last-child").click)
    shows(".tabs [aria-current]", MARKUP[:50])
    shows("pre.body")

    browser.open(operator.url("/cause", consumer=CONSUMER, entry="letter", cause=MARKUP))
    shows("td.data")
    browser.navigate(browser.element(".list a").click)
    browser.click("Hex")
    shows("pre.hex", "</textarea>")
    browser.click("Correct…")
    shows("#body")
    browser.edit("headers", '"nested"', "<b>")
    browser.click("Save")
    shows("#headers", "<b>")
    browser.edit("headers", "<b>", '"<b>"')
    browser.click("Save")
    browser.click("Dismiss")
    browser.click("Dismissed")
    shows(".ids a")
    browser.open(operator.url("/dismissal", consumer=CONSUMER,
                              at=value("SELECT dismissed_at FROM idem_dismissals")))
    shows("h2")
    shows("td.data")
    browser.navigate(browser.element(".list a").click)
    browser.click("Restore")
    assert sql("SELECT action FROM idem_resolution WHERE message_id = %s AND changed "
               "ORDER BY resolved_at", ODD_ID) == [("correct",), ("dismiss",), ("restore",)]

    browser.open(operator.url("/cause", consumer=CONSUMER, entry="letter", cause=MARKUP,
                              action="replay"))
    browser.click("Replay 1 message")
    browser.open(operator.url("/causes"))
    shows(".drain")
    browser.open(operator.url("/message", consumer=CONSUMER, id=ODD_ID))
    shows(".bulk")
    assert value("SELECT due FROM idem_causes WHERE entry = 'letter' AND cause = %s", MARKUP) == 1

    browser.find(MARKUP)
    shows(".lead")
    browser.open(operator.url("/cause", consumer="billing", entry="letter", cause="", page=MARKUP))
    shows("h1", "No open message has this cause")


def test_markup_in_an_unknown_effect(browser, operator):
    def shows(*selectors):
        assert browser.texts(FOREIGN) == []
        for selector in selectors:
            assert any(MARKUP in each for each in browser.exact_texts(selector)), selector

    sql("SELECT idem_register(%s, owner => 'consumers')", CONSUMER)
    for key in (MARKUP, ODD_ID):
        headers = json.dumps({MARKUP: MARKUP, "$idem_send": {"idempotency_key": key}})
        sql("""SELECT idem_claim(%s::text, %s), idem_unsent_fail(idem_send_text(%s, %s, %s), %s),
                      idem_complete()""", key, CONSUMER, ODD_ID, MARKUP, headers, MARKUP)
        sql("SELECT idem_begin('effect:' || %s, %s, lease => '0')", key, CONSUMER)
    browser.click("Causes")
    shows(".group", ".effect a", *(f".effect dd:nth-of-type({n})" for n in range(1, 5)))
    browser.click("Paste the provider's keys…")
    browser.element("#keys").send_keys(f"{MARKUP}\n{MARKUP}?")
    browser.click("See how many match")
    shows(".lead", ".warning", ".matched")
    browser.element("[name=containing]").send_keys(MARKUP + "!")
    browser.click("Leave them out")
    shows(".notice", ".matched label")
    browser.element("[name=start]").send_keys(MARKUP)
    browser.element("[name=end]").send_keys(str(value("SELECT now()")))
    browser.click("Continue…")
    shows("[role=alert]")
    browser.element("[name=start]").clear()
    browser.element("[name=start]").send_keys("2000-01-01")
    browser.click("Continue…")
    shows(".copyable")
    browser.click("Record 1 effect as done and redo 1")
    assert sql("SELECT action, message_id FROM idem_resolution WHERE action IN ('done', 'redo') "
               "ORDER BY 1") == [("done", f"effect:{MARKUP}"), ("redo", f"effect:{ODD_ID}")]


def test_markup_in_a_correction(browser, operator):
    for body in ("first", MARKUP):
        sql("SELECT idem_fail('m', 'billing', 'bug', %s, NULL, %s)",
            body.encode(), body[:5].encode())
    browser.open(operator.url("/message", consumer="billing", id="m"))
    assert browser.exact_texts("pre.preview") == [MARKUP] and browser.texts(FOREIGN) == []


def test_markup_in_an_error_of_the_database(operator):
    page = operator.post("/message/settle", consumer="billing", id="order-1001", entry=MARKUP,
                         action="dismiss")
    assert page.status == 400 and MARKUP in page.text and b"<b " not in page.body
