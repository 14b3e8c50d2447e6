"""Every page, for both roles, agrees on what is being retried and what is stuck."""
import re

from consoles import sql
from test_unknown_effects import interrupt, key

CALM = "(is|are) being retried|Being retried|retrying"


def pages(browser, role, entry, cause):
    """The headline, and what each page says above the overview's table and chart."""
    browser.open(role.link)
    headline, texts = browser.text("h1"), [browser.text(".headline")]
    for url in [role.url("/causes"), role.url("/keys"),
                role.url("/message", consumer="shop", id="m"),
                role.url("/cause", consumer="shop", entry=entry, cause=cause)]:
        browser.open(url)
        texts.append(browser.text())
    return headline, texts


def expect_retried_and_then_stuck(browser, roles, entry, table, noun):
    sql("SELECT idem_age('2 hours')")
    sql(f"UPDATE {table} SET due_at = now() - interval '9 min'")
    for role in roles:
        headline, texts = pages(browser, role, entry, "refused")
        assert headline == f"1 {noun} is being retried"
        assert all(re.search(CALM, text) and "stuck" not in text.lower() for text in texts), texts

    sql(f"UPDATE {table} SET due_at = now() - interval '3 days'")
    for role in roles:
        headline, texts = pages(browser, role, entry, "refused")
        assert headline == f"1 {noun} is stuck"
        assert all("stuck" in text.lower() and not re.search(CALM, text) for text in texts), texts


def test_an_incoming_message(browser, operator, monitor):
    sql("SELECT idem_reset(), idem_register('shop', owner => 'consumers')")
    sql("SELECT idem_fail('m', 'shop', 'refused', 'x'), idem_set_key('m', 'shop', 'k')")
    expect_retried_and_then_stuck(browser, [operator, monitor], "letter", "idem_letter", "message")
    browser.open(operator.url("/"))
    assert not re.search(CALM, browser.text(".warning-edge"))
    assert browser.text(".backlog thead").startswith(
        "Consumer Parked Mismatches Unfinished Stuck Retrying")
    assert [row for row in browser.texts(".backlog tr") if row.startswith("shop 0 0 0 1 0 ")]


def test_an_outgoing_message(browser, operator, monitor):
    sql("SELECT idem_reset(), idem_register('shop', owner => 'consumers')")
    sql("""SELECT idem_claim('m', 'shop'), idem_complete(), idem_unsent_fail(
                      idem_send('q', 'x', '{"$idem_send": {"ordering_key": "k"}}'), 'refused')""")
    expect_retried_and_then_stuck(browser, [operator, monitor], "unsent", "idem_outbox",
                                  "outgoing message")
    browser.open(monitor.url("/"))
    assert [row for row in browser.texts(".backlog tr") if row.startswith("shop 0 0 0 1 0 0 ")]


def test_an_outgoing_message_that_is_too_recent_for_idem_attention(browser, operator, monitor):
    sql("SELECT idem_reset(), idem_register('shop', owner => 'consumers')")
    sql("""SELECT idem_claim('m', 'shop'), idem_complete(), idem_unsent_fail(
                      idem_send('q', 'x', '{"$idem_send": {"ordering_key": "k"}}'), 'refused')""")
    sql("SELECT idem_age('30 min')")
    for role in (operator, monitor):
        texts = pages(browser, role, "unsent", "refused")[1]
        assert all("stuck" in text.lower() and not re.search(CALM, text) for text in texts), texts


def test_an_unknown_effect_is_not_called_retrying(browser, operator, monitor):
    sql("SELECT idem_reset()")
    interrupt(1, 1)
    sql("""UPDATE idem_outbox SET message_id = 'm', ordering_key = 'k', place = 1""")
    sql("SELECT idem_age('2 hours')")
    for role in (operator, monitor):
        headline, texts = pages(browser, role, "unsent", "TimeoutError: timed out")
        assert headline == "1 effect with an unknown outcome needs a decision"
        assert "with an unknown outcome ·" in texts[1] and key(1) in texts[-1]
        assert not re.search(f"{CALM}|stuck", " ".join(texts)), texts
