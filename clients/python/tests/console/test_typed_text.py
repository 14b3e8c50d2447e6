"""What an operator has typed survives whatever happens to the page."""
import pytest
from consoles import DATABASE, sql, value
from test_unknown_effects import EMAILS, interrupt, key, numbers_in

pytestmark = pytest.mark.one_edition


def allow_connections(is_allowed):
    sql(f"ALTER DATABASE {DATABASE} ALLOW_CONNECTIONS {is_allowed}", database="postgres")


def begin_correction(browser):
    browser.find("order-1001")
    browser.click("Correct…")
    browser.edit("body", '"two"', "2,\n\"a\": \"</textarea>\"")
    browser.edit("headers", "OrderPlaced", "Corrected")
    return typed(browser)


def typed(browser):
    return browser.script("return [...document.querySelectorAll('textarea')].map(e => e.value)")


def stored():
    return value("SELECT body_text FROM idem_attention WHERE message_id = 'order-1001'")


def test_a_correction_outlasts_an_outage(browser):
    text = begin_correction(browser)
    allow_connections(False)
    try:
        browser.click("Save")
    finally:
        allow_connections(True)
    assert browser.text("h1") == "The database is not answering" and typed(browser) == text
    browser.click("Send it again")
    assert browser.text(".notice").startswith("Corrected") and stored() == text[0]


@pytest.mark.parametrize("meanwhile", [
    "SELECT idem_settle('order-1001', 'billing', 'letter', 'dismiss')",
    r"SELECT idem_correct('order-1001', 'billing', '\xff')",
    f"ALTER DATABASE {DATABASE} SET default_transaction_read_only = on",
], ids=["settled", "binary", "read-only"])
def test_a_correction_that_cannot_be_saved_is_shown(browser, meanwhile):
    text = begin_correction(browser)
    sql(meanwhile)
    browser.click("Save")
    assert browser.texts(".notice") == [] and typed(browser) == text


def test_a_correction_outlasts_its_session(browser):
    text = begin_correction(browser)
    browser.driver.delete_all_cookies()
    browser.click("Save")
    assert browser.text("h1") == "This console needs its token" and typed(browser) == text
    assert browser.texts("button") == []


def test_a_file_does_not_replace_typed_text(browser, tmp_path):
    text = begin_correction(browser)
    (tmp_path / "body").write_text("from a file")
    browser.element("#file").send_keys(str(tmp_path / "body"))
    browser.click("Save")
    assert "both edited the body and chosen a file" in browser.text() and typed(browser) == text


def test_pasted_keys_outlast_an_outage(browser, operator):
    interrupt(1, 1)
    browser.open(operator.url("/effects/keys", **EMAILS))
    browser.element("#keys").send_keys(key(1))
    allow_connections(False)
    try:
        browser.click("See how many match")
    finally:
        allow_connections(True)
    browser.click("Send it again")
    assert browser.text("h1") == "1 of 1 effect matched"


def test_answers_outlast_an_outage(browser):
    interrupt(1, 2)
    browser.click("Causes")
    browser.element(f"[name*='{key(1)}'][value=done]").click()
    browser.element(f"[name*='{key(2)}'][value=redo]").click()
    allow_connections(False)
    try:
        browser.click("Record the answers")
    finally:
        allow_connections(True)
    assert set(browser.texts(".answers tbody tr")) == {
        f"{key(1)} It happened", f"{key(2)} It did not"}
    browser.click("Send it again")
    assert (numbers_in("completed"), numbers_in("abandoned")) == ([1], [2])
