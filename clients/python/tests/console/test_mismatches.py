"""Adopting a producer's correction, and dismissing a consumer's mismatches together."""
from consoles import add_mismatches, connect, sql, value

PATH = "/mismatches/dismiss"


def open_mismatches():
    return dict(sql("SELECT consumer, mismatches FROM idem_backlog WHERE mismatches > 0"))


def confirmation(operator):
    page = operator.get(PATH, consumer="mail")
    return {name: page.field(name) for name in ("mismatches", "until")}


def test_all_of_one_consumer_are_dismissed(browser):
    add_mismatches("mail", 60)
    browser.click("Causes")
    browser.click("Dismiss 60 of mail…")
    assert browser.text("h1") == "Dismiss 60 mismatches?"
    add_mismatches("mail", 1, "newer")
    assert open_mismatches() == {"billing": 1, "mail": 61}
    browser.click("Dismiss 60 mismatches")
    assert browser.text(".notice") == "Dismissed 60 mismatches."
    assert open_mismatches() == {"billing": 1, "mail": 1}
    assert value("SELECT count(*) FROM idem_resolution WHERE changed AND role = 'ops'") == 60


def test_no_more_than_the_confirmed_number_are_dismissed(operator):
    sql("SELECT idem_claim('late', 'mail', 'first'), idem_complete()")
    with connect() as slow:
        slow.execute("SELECT idem_fail('late', 'mail', 'reused', 'x', fingerprint => 'second')")
        add_mismatches("mail", 2)
        form = confirmation(operator)
    page = operator.post(PATH, form, consumer="mail")
    assert page.status == 409 and "You confirmed 2, but there are 3" in page.text
    assert open_mismatches()["mail"] == 3

    form = confirmation(operator)
    assert operator.post(PATH, form, consumer="mail").status == 303
    assert operator.post(PATH, form, consumer="mail").status == 409
    assert operator.get(PATH, consumer="mail").status == 404


def test_a_monitor_cannot_dismiss_them(operator, monitor):
    add_mismatches("mail", 2)
    assert b"<button class" not in monitor.get(PATH, consumer="mail").body
    assert monitor.post(PATH, confirmation(operator), consumer="mail").status == 403
    assert open_mismatches()["mail"] == 2


def send_twice(second):
    sql("""SELECT idem_fail('twice', 'billing', 'bad quantity', '{"quantity": "two"}', '{"v": 1}',
                            'first', retry => false)""")
    sql("""SELECT idem_fail('twice', 'billing', 'the id was reused', %s, '{"v": 2}', 'second')""",
        second)


def test_one_button_adopts_a_correction(browser):
    correction = b'{"quantity": 2, "note": "<b>\\n"}'
    send_twice(correction)
    browser.find("twice")
    assert browser.text("pre.preview") == '{ "quantity": 2, "note": "<b>\\n" }'
    assert browser.text("pre.body") == '{ "quantity": "two" }'
    browser.click("Adopt the correction")
    assert browser.text(".notice").startswith("Adopted")
    assert "v 2" in browser.text(".headers")

    sql("CALL run_application(10)")
    browser.wait_for("document.querySelector('.state h2').textContent == 'Processed'")
    assert value("SELECT body FROM billed WHERE order_id = 'twice'") == correction
    assert open_mismatches() == {"billing": 1}
    assert "Other content adopted as a correction by ops" in browser.texts(".history dd")


def test_each_card_has_the_label_of_its_tab(browser):
    send_twice(b"2")
    sql("SELECT idem_fail('twice', 'billing', 'the id was reused', '3', fingerprint => 'third')")
    labels = ["Other content 7365636f", "Other content 74686972"]
    browser.find("twice")
    assert browser.texts(".tabs a")[1:] == labels
    assert browser.texts(".state h2")[1:] == [f"{each} came with the same id" for each in labels]
    browser.click("See its body and headers", within=labels[1])
    assert browser.text(".tabs [aria-current]") == labels[1]
    browser.click("Dismiss…", within=labels[1])
    assert f"{labels[1]} will not be processed" in browser.text()


def test_nothing_is_adopted_once_the_first_message_is_settled(browser, monitor):
    send_twice(b"\xff\0")
    assert "Adopt" not in monitor.get("/message", consumer="billing", id="twice").text
    browser.find("twice")
    sql("SELECT idem_settle('twice', 'billing', 'letter', 'dismiss')")
    browser.click("Adopt the correction")
    assert "restore it first" in browser.text() and open_mismatches() == {"billing": 2}
    browser.click("Back to the message")
    assert "Adopt" not in browser.text()
    browser.click("Restore")
    browser.click("Adopt the correction")
    assert open_mismatches() == {"billing": 1}

    browser.find("order-5001")  # which was processed
    assert browser.texts(".state :is(button, .button)") == ["Dismiss…"]
