"""The incident of docs/operations/console.md, as an operator and a monitor see it in a browser."""
import pytest
from consoles import sql, value
from selenium.webdriver.common.keys import Keys

TIMEOUTS = {"consumer": "billing", "entry": "letter",
            "cause": "TimeoutError: the payment service did not answer for * within * s"}


def decisions():
    return sql("SELECT action, split_part(message_id, ',', 1) FROM idem_resolution "
               "WHERE changed AND role = 'ops' ORDER BY resolved_at")


def test_overview(browser):
    assert browser.text("h1") == "245 messages need a decision"
    assert browser.text(".lead") == "8 outgoing messages are stuck. 36 messages are being retried."
    billing, shipping, mail, _ = browser.texts(".backlog tbody tr")
    assert billing == "billing 243 1 0 8 0 0 0 27 hours ago"
    assert shipping.startswith("shipping 0 0 0 0 36 0 0")
    assert mail == "mail 0 0 1 0 0 0 0 2 hours ago"
    assert browser.texts(".chart tr")[2:] == [
        "1 to 6 hours 81", "6 to 24 hours 160", "1 to 7 days 3", "over 7 days 0"]
    widths = browser.script(
        "return [...document.querySelectorAll('rect.undecided')].map(e => e.getBBox().width)")
    assert widths[3] / widths[2] == pytest.approx(2, rel=0.03) and widths[5] == 0


def test_a_health_finding_comes_with_its_remedy(browser):
    sql("GRANT DELETE ON idem_letter TO app")
    browser.click("Overview")
    assert "Role app may write to" in browser.text(".warning-edge")
    sql(browser.exact_texts(".warning-edge pre")[0])
    browser.click("Overview")
    assert "Role app may write to" not in browser.text()


def test_settling_everything(browser, operator):
    browser.click("See the causes")
    assert browser.texts(".count") == ["240", "8", "3", "36"]

    browser.click("Replay…", within="TimeoutError")
    assert browser.text("h1") == "Replay 240 messages?" and decisions() == []
    browser.click("Replay 240 messages")
    sql("CALL run_application(90)")
    # The page updates itself.
    browser.wait_for("document.querySelector('progress')?.value == 90")
    assert browser.text(".drain h2") == "Replay: 150 of 240 left"

    browser.click("Dismiss…", within="LookupError")
    browser.click("Dismiss 36 messages")
    assert browser.text(".notice") == "Dismissed 36 messages."
    browser.find("order-6001")
    assert browser.text(".state h2") == "Dismissed"
    browser.click("Restore")
    assert browser.text(".state h2") == "Parked"
    browser.click("Dismiss")

    browser.find("order-1001")
    assert '"customer": "Zoë"' in browser.text("pre.json")
    assert "type OrderPlaced" in browser.text(".headers")
    browser.click("Correct…")
    browser.edit("body", '"two"', "2")
    browser.click("Save")
    browser.click("Original")
    assert '"quantity": "two"' in browser.text("pre.json")
    browser.click("Replay")
    assert "Tries 1 Next try due now" in browser.text(".facts")

    browser.find("order-4001")
    browser.click("It happened: complete…")
    browser.click("Complete")
    assert browser.text(".state h2") == "Processed"

    browser.find("order-5001")
    assert browser.text("pre.json") == '{ "quantity": 3 }'
    browser.click("Dismiss…")
    browser.click("Dismiss")

    browser.find("order-3001")
    assert browser.text("pre.json") == '{ "invoice": 3001 }'
    browser.click("Dismiss…")
    browser.click("Dismiss")
    sql("CALL run_application(200)")
    browser.click("Causes")
    browser.click("Dismiss…", within="ValueError")
    browser.click("Dismiss 2 messages")
    browser.click("Replay…", within="NOT_FOUND")
    browser.click("Replay 7 outgoing messages")

    sql("CALL run_application(10)")
    browser.open(operator.url("/causes"))
    assert browser.texts(".drain h2") == ["Replay finished: 7 succeeded",
                                          "Replay finished: 240 succeeded"]
    browser.find("order-1001")
    assert browser.text(".state h2") == "Processed"
    assert browser.texts(".history dd") == [
        "First failed", "Corrected by ops", "Replayed by ops", "Last tried", "Processed"]
    browser.click("Overview")
    assert browser.text("h1") == "All is well"

    assert value("SELECT count(*) FROM billed WHERE body IS NOT NULL") == 241
    assert decisions() == [
        ("replay", "messages: 240"), ("dismiss", "messages: 36"), ("restore", "order-6001"),
        ("dismiss", "order-6001"), ("correct", "order-1001"), ("replay", "order-1001"),
        ("complete", "order-4001"), ("dismiss", "order-5001"), ("dismiss", "order-3001"),
        ("dismiss", "messages: 2"), ("replay", "messages: 7")]


def test_a_monitor_sees_no_errors_no_bodies_and_no_buttons(browser, monitor):
    letter = {"consumer": "billing", "id": "order-1001"}
    browser.open(monitor.link)
    assert browser.text("h1") == "245 messages need a decision"
    assert browser.text(".who") == "exporter on bookstore, read-only"
    for url, shows in [
        (monitor.url("/causes"), "243 Failed incoming messages billing · 243 parked"),
        (monitor.url("/cause", **TIMEOUTS, action="replay"), "order-2001"),
        (monitor.url("/find", id="order-1001"), "Parked"),
        (monitor.url("/find", id="order-3001"), "Outgoing messages are parked"),
        (monitor.url("/find", id="order-4001"), "never finished"),
        (monitor.url("/find", id="order-5001"), "Other content"),
    ]:
        browser.open(url)
        assert shows in browser.text()
        assert set(browser.texts("main button, main .button")) <= {"Next"}
        assert browser.texts("pre, .headers") == []

    assert monitor.get("/message/body", **letter, content="letter 0").status == 403
    assert monitor.get("/message/correct", **letter).status == 403
    assert monitor.post("/message/settle", **letter, entry="letter", action="dismiss").status == 403
    refusal = monitor.post("/cause", {"messages": 240, "until": "now"}, **TIMEOUTS, action="replay")
    assert "This role lacks a grant" in refusal.text
    assert value("SELECT count(*) FROM idem_resolution") == 0


@pytest.mark.one_edition
def test_by_keyboard(browser):
    def choose(label):
        for _ in range(30):
            browser.press(Keys.TAB)
            focus = browser.driver.switch_to.active_element
            if focus.text == label:
                assert focus.value_of_css_property("outline-style") == "solid"
                return browser.navigate(lambda: browser.press(Keys.ENTER))
        pytest.fail(f"the Tab key does not reach {label}")

    for label in ["Causes", "order-4001", "It did not: abandon…", "Abandon"]:
        choose(label)
    assert browser.text(".state h2") == "Not processed"
    assert decisions() == [("abandon", "order-4001")]


# The lowest contrast between any text and what is behind it, as WCAG defines it.
CONTRAST = """
    const luminance = (color) => color.match(/[\\d.]+/g).slice(0, 3)
        .map((c) => (c /= 255) <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4)
        .reduce((sum, c, i) => sum + c * [0.2126, 0.7152, 0.0722][i], 0.05);
    const behind = (e) => getComputedStyle(e).backgroundColor == 'rgba(0, 0, 0, 0)'
        ? behind(e.parentElement) : getComputedStyle(e).backgroundColor;
    const ratios = [...document.querySelectorAll('body *')]
        .filter((e) => [...e.childNodes].some((node) => node.data?.trim()))
        .map((e) => luminance(getComputedStyle(e).color) / luminance(behind(e)));
    return [Math.min(...ratios.map((r) => Math.max(r, 1 / r))), luminance(behind(document.body))]"""


@pytest.mark.one_edition
def test_on_a_phone_and_in_the_dark(browser, operator):
    long = {"consumer": "c" * 300, "id": "i" * 900}
    sql("SELECT idem_register(%s, owner => 'consumers')", long["consumer"])
    sql("""SELECT idem_fail(%s::text, %s, repeat('e', 5000), convert_to(repeat('b', 5000), 'UTF8'),
                            jsonb_build_object(repeat('k', 500), repeat('v', 500)))""",
        long["id"], long["consumer"])
    cause = value("SELECT cause FROM idem_causes WHERE consumer = %s", long["consumer"])
    for url in [operator.url("/"), operator.url("/causes"),
                operator.url("/replay", consumer=long["consumer"]),
                operator.url("/cause", consumer=long["consumer"], entry="letter", cause=cause,
                             action="dismiss"),
                operator.url("/message", **long), operator.url("/message", **long, format="hex"),
                operator.url("/message/correct", **long)]:
        browser.open(url)
        assert browser.texts(".card"), url
        for width, scheme in [(320, "dark"), (800, "light")]:
            browser.emulate(width=width, scheme=scheme)
            assert browser.script("return document.documentElement.scrollWidth") == width, url
            contrast, background = browser.script(CONTRAST)
            assert contrast >= 4.5, url
            assert (background < 0.1) == (scheme == "dark")
