"""Showing, downloading and correcting bodies and headers."""
import json
import random

import pytest
from consoles import sql, value, wait_until

KEY = {"consumer": "billing", "id": "m"}
LARGEST = 16 * 1024 * 1024


def store(body, headers=None, message_id="m"):
    sql("SELECT idem_fail(%s::text, 'billing', 'bug', %s, %s, retry => false)",
        message_id, body, headers)


def stored(message_id="m"):
    (row,) = sql("SELECT body, headers::text FROM idem_letter "
                 "WHERE message_id = %s AND superseded = 0", message_id)
    return row


def correct(operator, **fields):
    version = operator.get("/message/correct", **KEY).field("version")
    return operator.post("/message/correct", {"version": version, **fields}, **KEY)


@pytest.mark.one_edition
def test_formats(browser, operator):
    for number, (body, format, shown) in enumerate([
        (b'{"a":1.10,"a":[12345678901234567890,{}],"b":"x,\\"}"}', "json",
         '{\n  "a": 1.10,\n  "a": [\n    12345678901234567890,\n    {}\n  ],\n  "b": "x,\\"}"\n}'),
        ("\n Zoë".encode(), "text", "\n Zoë"),
        (b"[" * 100_000, "text", "[" * 100_000),
        (b"\xff\x00A", "hex", "0000  ff 00 41" + " " * 41 + "..A"),
    ]):
        store(body, message_id=number)
        browser.open(operator.url("/find", id=number))
        assert browser.exact_texts(f"pre.{format}") == [shown]


def test_headers_are_readable_and_markers_hidden(operator):
    store(b"", json.dumps({"a": {"$idem_bytes": "Wm/Dqw=="}, "b": {"$idem_bytes": "/wA="},
                           "c": {"$idem_bytes": "x"}, "$idem_text": True}))
    assert ('Headers a Zoë (bytes) b ff 00 (bytes, in hex) c {"$idem_bytes": "x"} History'
            in operator.get("/message", **KEY).text)


def test_properties_are_shown_and_survive_a_correction(operator):
    store(b"", json.dumps({"a": 1, "$idem_properties": {
        "routing_key": "order.paid", "timestamp": 86_400_007, "key": {"$idem_bytes": "/wA="}}}))
    correct(operator, headers='{"a": 2}')
    assert ("Properties key ff 00 (bytes, in hex) routing key order.paid "
            "timestamp 1970-01-02 00:00:00.007 UTC Headers a 2"
            in operator.get("/message", **KEY).text)


def test_an_interrupted_effect_leads_to_its_content_and_back(browser):
    sql("SELECT idem_claim('m', 'billing'), idem_send('email', 'Dear Zoe', %s), idem_complete()",
        json.dumps({"$idem_send": {"idempotency_key": "k"}}))
    sql("SELECT idem_begin('effect:k', 'billing', lease => '0')")
    browser.find("effect:k")
    assert "This is the effect email of the message m." in browser.text()
    browser.click("See its body and headers")
    assert browser.exact_texts("pre.body") == ["Dear Zoe"]
    browser.click("See the attempt")
    assert browser.texts("h1") == ["effect:k"]


def test_an_error_has_its_line_breaks(browser, operator):
    for number, (stored, shown) in enumerate([
        (r"Error: sold out\u000a\u000aDETAIL: Zo\u00eb", "Error: sold out\n\nDETAIL: Zoë"),
        (r"PostgresException: sold out\u000d\u000aDune", "PostgresException: sold out\nDune"),
        (r"OSError: no C:\\new\nor \\u000a", "OSError: no C:\\\\new\nor \\\\u000a"),
        (r"Error: no C:\new", r"Error: no C:\new"),
        (r"Error: no .\new\u000aDune", "Error: no .\\new\nDune"),
        ("TimeoutError: a\\nb\nThe outcome of \\n", "TimeoutError: a\nb\nThe outcome of \\n"),
        (r"cannot open .\new", r"cannot open .\new"),
    ]):
        sql("SELECT idem_fail(%s, 'mail', %s, 'x')", number, stored)
        browser.open(operator.url("/message", consumer="mail", id=number))
        assert browser.exact_texts(".error-text") == [shown]
    cause = value("SELECT cause FROM idem_attention WHERE message_id = '1'")
    browser.open(operator.url("/cause", consumer="mail", entry="letter", cause=cause,
                              action="replay"))
    assert browser.exact_texts("td.data") == ["PostgresException: sold out\nDune"] * 2


def test_malformed_properties(operator):
    store(b"", json.dumps({"$idem_properties": [1], "$idem_send": {"timestamp": 10 ** 20}}))
    assert f"Properties timestamp {10 ** 20} History" in operator.get("/message", **KEY).text


def test_payloads_and_letters_of_older_versions(operator):
    sql("""SELECT idem_dead('object', 'billing', 'bug', '{"a": 1}'),
                  idem_dead('binary', 'billing', 'bug', to_jsonb(encode('\\xff00', 'escape')))""")
    sql("""INSERT INTO idem_quarantine
           SELECT consumer_id, 'm', '', '', 1, now(), now(), '{"reason": "old", "payload": "x"}'
           FROM idem_consumer WHERE name = 'billing'""")
    for message_id, body in [("object", b'{"a": 1}'), ("binary", b"\xff\x00")]:
        assert operator.get("/message/body", consumer="billing", id=message_id,
                            content="letter 0").body == body
    assert "Parked" in operator.get("/message", **KEY).text
    assert correct(operator, body="y").status == 303
    assert stored() == (b"y", None)


def test_a_large_body_is_cut_and_can_be_downloaded(operator):
    # The cut falls inside a character.
    body = b"x" + "é".encode() * (LARGEST // 2 - 1) + b"x"
    store(body)
    page = operator.get("/message", **KEY)
    assert len(page.body) < 200_000
    assert "16,777,216 bytes" in page.text and "Only the first 131,072 bytes" in page.text
    assert "xéé" in page.text
    assert "too large to edit here" in operator.get("/message/correct", **KEY).text

    download = operator.get("/message/body", **KEY, content="letter 0")
    assert download.body == body
    assert download.headers["Content-Type"] == "application/octet-stream"
    assert download.headers["Content-Disposition"].startswith("attachment")


@pytest.mark.one_edition
def test_a_correction_changes_only_what_was_edited(browser, operator):
    for number, body in enumerate([
        "\n\ufeffold\n\te\u0301 \x1b\x85\u2028 \U0001f600 &amp; + \n\n",
        "\r\nold\r\nsecond\r\n",
        "mixed\r\nold\nlone\rend\r",
    ]):
        store(body.encode(), '{"h": 1.10}', message_id=number)
        browser.open(operator.url("/message/correct", consumer="billing", id=number))
        browser.click("Save")
        assert browser.text("[role=alert] h2") == "Nothing to save"
        browser.edit("body", "old", "new")
        browser.click("Save")
        assert stored(str(number)) == (body.replace("old", "new").encode(), '{"h": 1.10}')


def test_a_correction_keeps_the_markers(browser, operator):
    store(b"a\r\nb\n", """{"type": "old", "key": {"$idem_bytes": "/wA="}, "gone": 1,
                           "exact": 12345678901234567890.10, "$idem_text": true,
                           "$idem_types": {"exact": "Decimal"}}""")
    _, headers = stored()
    browser.open(operator.url("/message/correct", **KEY))
    assert "$idem_text" not in browser.exact_texts("#headers")[0]
    browser.edit("headers", "old", "new")
    browser.edit("headers", '"gone": 1,', " ")
    browser.click("Save")
    assert stored() == (b"a\r\nb\n", headers.replace("old", "new").replace('"gone": 1, ', ""))


def test_replacing_a_body_with_a_file(browser, operator, tmp_path):
    def upload(message_id, body):
        (tmp_path / "body").write_bytes(body)
        browser.open(operator.url("/message/correct", consumer="billing", id=message_id))
        browser.element("#file").send_keys(str(tmp_path / "body"))
        browser.click("Save")

    store(b"\xff", '{"h": 1}')
    body = b"\r\n" + random.Random(1).randbytes(1_000_000) + b"\r\n\r"
    upload("m", body)
    assert stored() == (body, '{"h": 1}')
    upload("m", bytes(LARGEST + 1))
    assert "too large" in browser.text("[role=alert]")

    store(b"text", '{"$idem_text": true}', message_id="text")
    upload("text", b"\xff")
    assert browser.text("[role=alert] h2") == "This file is not text in UTF-8"


def test_bad_headers_lose_nothing(operator):
    store(b"old", '{"h": 1}')
    for headers, complaint in [
        ("{", "line 1 column 2"), ("[]", "must be a JSON object"),
        ('{"$idem_text": true}', "reserved"), ('{"a": {"$idem_bytes": "!"}}', "base64"),
        ('{"a": "\\u0000"}', "The database refused this"), ("[" * 100_000, "not valid"),
    ]:
        page = correct(operator, body="typed", headers=headers)
        assert page.status == 400 and complaint in page.text and "typed" in page.text
    assert stored() == (b"old", '{"h": 1}')


def test_a_form_does_not_overwrite_a_newer_correction(operator):
    store(b"old")
    version = operator.get("/message/correct", **KEY).field("version")
    sql("SELECT idem_correct('m', 'billing', 'theirs')")
    page = operator.post("/message/correct", {"version": version, "body": "mine"}, **KEY)
    assert page.status == 409 and "has changed since you opened it" in page.text
    assert stored() == (b"theirs", None)


def test_only_the_page_of_a_message_reads_a_body(operator):
    def blocks_read():
        # A backend reports what it has read when it exits.
        wait_until(lambda: value("SELECT count(*) FROM pg_stat_activity "
                                 "WHERE datname = current_database()") == 1)
        return value("""SELECT sum(toast_blks_read + toast_blks_hit) FROM pg_statio_all_tables
                        WHERE relname IN ('idem_letter', 'idem_quarantine', 'idem_outbox')""")

    # These bodies are stored out of line, where reading them is counted.
    body = random.Random(1).randbytes(20_000)
    store(body)
    sql("SELECT idem_fail('order-5001', 'billing', 'bug', %s, fingerprint => 'other')", body)
    sql("""SELECT idem_claim('sender', 'billing'), idem_complete(),
                  idem_unsent_fail(idem_send('queue', %s), 'bug', false)""", body)
    sql("SELECT idem_settle_cause('billing', 'letter', 'bug', 'replay')")

    before = blocks_read()
    for path, query in [
        ("/mismatches/dismiss", {"consumer": "billing"}),
        ("/", {}), ("/causes", {}), ("/find", {"id": "m"}), ("/find", {"id": "order-5001"}),
        ("/cause", {"consumer": "billing", "entry": "letter", "cause": "bug"}),
        ("/cause", {"consumer": "billing", "entry": "unsent", "cause": "bug"}),
    ]:
        assert operator.get(path, **query).status < 400
        assert blocks_read() == before, (path, query)
    operator.get("/message", **KEY)
    assert blocks_read() > before
