"""A role that may not read bodies gets no errors or causes, and every page works without them."""
import html
import re
from urllib.parse import parse_qsl, urlsplit

from consoles import sql
from test_unknown_effects import interrupt, key

ERRORS = "Timeout|NOT_FOUND|LookupError|ValueError|reused|no such plan|refused|None|no error text"


def test_every_page_that_a_monitor_can_reach(monitor):
    interrupt(1, 12)  # enough for the overview to say that the consumer keeps failing
    sql("""SELECT CASE n WHEN 0 THEN idem_fail(id, 'mail', 'no such plan', '', retry => false)
                         ELSE idem_receive(id, 'mail', '') END, idem_set_key(id, 'mail', 'k')
           FROM generate_series(0, 2) n, concat('line-', n) id""")
    sql("SELECT idem_unsent_fail(idem_enqueue('mail', 'q', '', NULL, 'k'), 'refused')")
    sql("SELECT idem_age('2 hours')")

    # The last three have no link, but an operator may pass them on.
    waiting = ["/", "/replay?consumer=billing", "/keys/dismiss?consumer=mail&key=k",
               "/cause?consumer=mail&entry=letter&cause=no+such+plan&action=dismiss"]
    texts = {}
    while waiting:
        link = waiting.pop()
        if link in texts or re.search(r"order-\d(?!001)\d{3}|page=|watch=|^/static", link):
            continue
        url = urlsplit(link)
        page = monitor.get(url.path, **dict(parse_qsl(url.query)))
        texts[link] = page.text
        assert page.status == 200 and not re.search(ERRORS, page.text), (link, page.text)
        waiting += map(html.unescape, re.findall(r'href="(/[^"]*)"', page.body.decode()))

    assert "9 other outgoing messages are stuck" in texts["/"]
    assert "1 Failed incoming messages mail · 1 parked · 2 held behind" in texts["/causes"]
    assert "nothing has tried" not in texts["/causes"]
    assert "order-3008 parked" in texts["/cause?consumer=billing&entry=unsent"]


def test_a_monitor_sees_outgoing_messages_that_have_no_error(monitor):
    sql("SELECT idem_claim('new', 'billing'), idem_complete(), idem_send('q', 'x')")
    sql("SELECT idem_claim('taken', 'mail'), idem_complete(), idem_send('q', 'x')")
    assert len(sql("SELECT * FROM idem_unsent_take('mail', older_than => '0')")) == 1
    sql("SELECT idem_age('2 hours')")
    assert "10 outgoing messages are stuck" in monitor.get("/").text
    listed = re.findall(r"(\S+) No process has taken", monitor.get("/causes").text)
    assert listed == ["new", "taken"]


def test_a_monitor_is_not_told_that_a_hidden_failure_does_not_exist(monitor):
    interrupt(1, 1)
    page = monitor.get("/find", id="email-1")
    assert page.status == 404 and "No message has" not in page.text
    assert "may still exist" in page.text and "search for its idempotency key" in page.text
    assert key(1) in monitor.get("/causes").text
    assert monitor.get("/find", id=key(1)).status == 302
