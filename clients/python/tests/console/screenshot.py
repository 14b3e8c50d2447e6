"""Draws docs/operations/console.png: make check-console SCREENSHOT=yes"""
from consoles import TOP, sql

PICTURE = TOP / "docs/operations/console.png"


def test_draw(browser, operator):
    browser.click("See the causes")
    browser.click("Replay…", within="TimeoutError")
    browser.click("Replay 240 messages")
    sql("CALL run_application(150)")
    browser.open(operator.url("/causes"))
    browser.emulate(width=1056, height=704)
    browser.screenshot(PICTURE)
    assert PICTURE.stat().st_size < 100_000
