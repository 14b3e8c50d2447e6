"""What waits behind a letter that has a key."""
import pytest
from consoles import sql

ACCOUNT = "<b>account</b> & 7"
CAUSE = {"consumer": "ledger", "entry": "letter", "cause": "no such plan"}


@pytest.fixture(autouse=True)
def lines(incident):
    """a0 is parked with a1 to a12 behind it, and b0 with b1."""
    sql("SELECT idem_register('ledger', owner => 'consumers')")
    for prefix, key, behind in [("a", ACCOUNT, 12), ("b", "other", 1)]:
        sql("""SELECT CASE n WHEN 0 THEN idem_fail(id, 'ledger', 'no such plan', '', retry => false)
                             ELSE idem_receive(id, 'ledger', '') END, idem_set_key(id, 'ledger', %s)
               FROM generate_series(0, %s) n, concat(%s::text, n) id""", key, behind, prefix)


def taken():
    return [row[0] for row in sql("SELECT message_id FROM idem_retry_take('ledger')")]


def test_dismissing_a_letter_releases_its_line(browser):
    assert browser.texts("[data-label=held]:not(.zero)") == ["13"]
    browser.find("a3")
    assert browser.texts(".state h2") == ["Held"]
    assert "It waits behind 3 messages. The first is a0 (parked)." in browser.text()
    browser.click("a0")
    assert browser.texts("#line h2") == [f"Key {ACCOUNT}"]
    assert "12 messages wait behind it." in browser.text()
    assert browser.texts("#line a") == [f"a{n}" for n in range(1, 11)]

    browser.click("Dismiss…")
    assert "This releases 12 messages." in browser.text()
    assert taken() == []
    browser.click("Dismiss")
    assert taken() == ["a1"]
    assert f"Later messages of the key {ACCOUNT} may have run already." in browser.text()


def test_dismissing_a_held_letter_releases_nothing(operator):
    decision = {"consumer": "ledger", "id": "a1", "entry": "letter", "action": "dismiss"}
    assert "releases" not in operator.get("/message/settle", **decision).text
    operator.post("/message/settle", **decision)
    assert "11 messages wait behind" in operator.get("/message", consumer="ledger", id="a0").text
    assert taken() == []


def test_a_cause_counts_what_waits_behind_it(operator):
    assert "2 parked · 13 held behind" in operator.get("/causes").text
    assert ("This releases 13 later messages of 2 keys."
            in operator.get("/cause", action="dismiss", **CAUSE).text)


def test_a_monitor_finds_a_held_letter(monitor):
    assert monitor.get("/find", id="b1").status == 302
    page = monitor.get("/message", consumer="ledger", id="b1").text
    assert "It waits behind 1 message." in page and "Dismiss…" not in page


def test_a_line_is_found_dismissed_and_restored(browser):
    line = "SELECT message_id, state, cause FROM idem_keyed_letters WHERE key = %s ORDER BY place"
    before = sql(line, ACCOUNT)
    browser.find(ACCOUNT)
    assert browser.texts(".queue h2") == [f"Incoming key {ACCOUNT}"]
    assert "The first message is a0 (parked). 12 messages wait behind it." in browser.text()
    browser.click("Dismiss the line…")
    assert "12 messages have never been tried." in browser.text()
    sql("SELECT idem_receive('late', 'ledger', ''), idem_set_key('late', 'ledger', %s)", ACCOUNT)
    browser.click("Dismiss 13 messages")
    assert [row[0] for row in sql(line, ACCOUNT)] == ["late"]
    browser.click("Undo", within="no such plan")
    assert sql(line, ACCOUNT) == [*before, ("late", "held", None)]
    assert taken() == []


def test_only_the_confirmed_line_is_dismissed(operator):
    line = {"consumer": "ledger", "key": "other"}
    for confirmed, status in [(1, 409), (2, 303), (2, 409)]:
        form = {"messages": confirmed, "until": "infinity"}
        assert operator.post("/keys/dismiss", form, **line).status == status
    assert operator.get("/keys/dismiss", **line).status == 404


def test_keys_of_both_directions(operator, monitor):
    first, _, last = (str(row[0]) for row in sql(
        "SELECT idem_enqueue('ledger', 'q', '', NULL, 'other') FROM generate_series(1, 3)"))
    sql("SELECT idem_unsent_fail(%s, 'refused', retry => false)", first)
    for client, cause in [(operator, " refused"), (monitor, "")]:
        blocked = f"sent by {first} (parked). 2 messages wait behind it.{cause}"
        found = client.get("/find", id=" other ").text
        assert blocked in found and "is b0 (parked)" in found and "is a0" not in found
        assert found.count("Dismiss the line") == (client is operator)
        listed = client.get("/keys").text
        assert listed.index("is a0") < listed.index(blocked) < listed.index("is b0")
        assert "outgoing · 1 parked · 2 held behind" in client.get("/causes").text
    assert f"{blocked} refused" in operator.get("/message", consumer="ledger", id=last).text
    sql("SELECT idem_import('other', 'mail')")
    assert "also the id of a message of: mail" in operator.get("/find", id="other").text
