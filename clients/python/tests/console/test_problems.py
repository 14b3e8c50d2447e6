"""Bad days: each gets a clear page, and changes nothing by accident."""
import subprocess
from urllib.parse import parse_qsl

import pytest
from consoles import DATABASE, SANDBOX, TOP, connect, psql, sql, value

LETTER = {"consumer": "billing", "id": "order-1001"}
BAD_DATA = {"consumer": "billing", "entry": "letter",
            "cause": 'ValueError: the quantity of * is not a number: "*"'}


def settle(client, action, entry="letter", **key):
    return client.post("/message/settle", **(key or LETTER), entry=entry, action=action)


def confirmation(client):
    page = client.get("/cause", **BAD_DATA, action="dismiss")
    return {name: page.field(name) for name in ("messages", "until")}


def fail_with_bad_data(message_id):
    sql("SELECT idem_fail(%s::text, 'billing', %s, 'x', retry => false)",
        message_id, 'ValueError: the quantity of 7 is not a number: "x"')


def test_a_lost_database(operator):
    control = ["pg_ctl", "-D", SANDBOX / "data", "-l", SANDBOX / "server.log", "-w", "-s"]
    subprocess.run([*control, "stop"], check=True)
    try:
        for page in operator.get("/"), settle(operator, "dismiss"):
            assert page.status == 503 and "The database is not answering" in page.text
    finally:
        subprocess.run([*control, "start"], check=True)
    assert operator.get("/").status == 200


def test_a_missing_grant(operator):
    sql("REVOKE USAGE ON SCHEMA inbox FROM ops, app")
    page = operator.get("/")
    remedy = "SELECT inbox.idem_grant('ops', 'operator');"
    assert page.status == 403 and remedy in page.text
    sql(remedy)
    assert operator.get("/").status == 200

    sql("REVOKE SELECT ON idem_causes FROM ops")
    page = operator.get("/causes")
    assert page.status == 403 and "permission denied for view idem_causes" in page.text


def test_another_roles_consumer(operator):
    sql("SELECT idem_register('billing', owner => 'exporter')")
    page = operator.get("/message", **LETTER)
    assert "Only members of exporter can act" in page.text and b'method="post"' not in page.body
    assert operator.get("/causes").text.count("Replay…") == 1
    page = settle(operator, "dismiss")
    assert page.status == 403 and 'permission denied for consumer "billing"' in page.text


def test_the_kind_application_acts_for_another_roles_consumer(operator):
    sql("SELECT idem_register('billing', owner => 'exporter'); "
        "GRANT REFERENCES (owner) ON idem_consumer TO ops")  # which alone does not count
    assert "Only members of exporter can act" in operator.get("/message", **LETTER).text
    sql("SELECT idem_grant('ops', 'application')")
    page = operator.get("/message", **LETTER)
    assert "Only members" not in page.text and b'method="post"' in page.body
    assert settle(operator, "dismiss").status < 400


def test_a_read_only_database(operator):
    sql(f"ALTER DATABASE {DATABASE} SET default_transaction_read_only = on")
    assert "245 messages need a decision" in operator.get("/").text
    page = operator.get("/message", **LETTER)
    assert "read-only" in page.text and "Zoë" in page.text and b'method="post"' not in page.body


@pytest.mark.one_edition
def test_no_inbox_and_an_older_one(operator):
    psql(DATABASE, "SET client_min_messages = warning; DROP SCHEMA inbox CASCADE")
    assert "There is no inbox here" in operator.get("/").text
    sql("CREATE SCHEMA inbox; CREATE EXTENSION idem_inbox SCHEMA inbox VERSION '1.15'; "
        "SELECT inbox.idem_grant('ops', 'operator')")
    page = operator.get("/")
    assert "too old for the console" in page.text
    assert "ALTER EXTENSION idem_inbox UPDATE" in page.text
    sql("ALTER EXTENSION idem_inbox UPDATE")
    assert "No consumer has used this inbox yet" in operator.get("/").text


@pytest.mark.one_edition
def test_several_inboxes(operator, start):
    psql(DATABASE, 'CREATE SCHEMA "Other box"; SET search_path = "Other box";\n'
         + (TOP / "portable/idem_inbox.sql").read_text()
         + "SELECT idem_grant('ops', 'monitor'), idem_fail('m', 'c', 'bug', 'x')")
    assert "--schema Other box --schema inbox" in operator.get("/").text
    with start("ops", "--schema", "Other box") as console:
        assert "1 Failed incoming messages c ·" in console.client().get("/causes").text
        sql("""CREATE OR REPLACE FUNCTION "Other box".idem_version() RETURNS text RETURN '1.15' """)
        assert '"Other box"; \\i portable/idem_inbox.sql' in console.client().get("/").text


def test_an_entry_that_is_already_settled(operator):
    form = confirmation(operator)
    sql("SELECT idem_settle_cause(%s, %s, %s, 'dismiss')", *BAD_DATA.values())
    sql("SELECT idem_takeover('order-4001', 'mail')")
    for page in [settle(operator, "replay"), settle(operator, "dismiss"),
                 settle(operator, "abandon", "attempt 1", consumer="mail", id="order-4001"),
                 operator.get("/message/correct", **LETTER)]:
        assert page.status == 409 and "This entry is already settled" in page.text
    assert "settled already" in operator.post("/cause", form, **BAD_DATA, action="replay").text
    assert "No open message has this cause" in operator.get("/cause", **BAD_DATA).text


def test_replaying_twice_is_no_error(operator):
    assert [settle(operator, "replay").status for _ in range(2)] == [303, 303]


def test_a_running_retry_is_not_waited_for(operator):
    form = confirmation(operator)
    with connect() as retry:
        retry.execute("SELECT idem_claim_retry('order-1001', 'billing'), idem_complete()")
        assert operator.get("/message", **LETTER).status == 200
        page = settle(operator, "dismiss")
        assert page.status == 409 and "a retry of this message is running" in page.text

        assert operator.post("/cause", form, **BAD_DATA, action="dismiss").status == 303
        assert "Dismissed 2 of 3 messages" in operator.get("/causes").text
    assert "Processed" in operator.get("/message", **LETTER).text


def test_only_the_confirmed_count_is_settled(operator):
    form = confirmation(operator)
    fail_with_bad_data("newer")
    assert operator.post("/cause", form, **BAD_DATA, action="dismiss").status == 303
    assert sql("SELECT message_id FROM idem_attention WHERE cause = %s",
               BAD_DATA["cause"]) == [("newer",)]

    form = confirmation(operator)
    fail_with_bad_data("order-2001")
    page = operator.post("/cause", form, **BAD_DATA, action="dismiss")
    assert page.status == 409 and "This cause has grown" in page.text
    assert value("SELECT messages FROM idem_causes WHERE cause = %s", BAD_DATA["cause"]) == 2


def test_a_replay_that_fails_again(operator):
    operator.post("/cause", confirmation(operator), **BAD_DATA, action="replay")
    assert "3 waiting for your application" in operator.get("/causes").text
    sql("CALL run_application(10)")
    page = operator.get("/causes", watch=1)
    assert "Replay finished: 3 failed again" in page.text and "waiting for" not in page.text
    assert b"data-watching" not in page.body


def test_every_state_of_a_message(operator):
    for statement, says, has_replay in [
        ("SELECT idem_receive('received', 'billing', 'x')", "has not failed", False),
        ("SELECT idem_fail('bare', 'billing', 'bug', NULL)", "Parked without a body", True),
        ("SELECT idem_fail('silent', 'billing', '', 'x')", "Being retried", True),
        ("SELECT idem_begin('running', 'mail')", "In progress", False),
        ("SELECT idem_import('done', 'mail')", "Processed", False),
        # Version 2.0 let a copy with other content run in its place.
        ("SELECT idem_fail('reused', 'billing', 'bug', 'x'), idem_claim_retry('reused', 'billing'),"
         " idem_complete(); UPDATE idem_letter SET settled_as = 'superseded'"
         " WHERE message_id = 'reused'", "This content was not processed", False),
        ("SELECT 's@0', idem_dead_position('s', 0, 'billing', 'bug')", "never retried", False),
        ("SELECT idem_dead_attempt('order-4001', 'mail', 1, 'bug')", "never retried", False),
        ("SELECT idem_settle('order-1002', 'billing', 'letter', 'forget')", "Not processed", False),
        ("SELECT idem_claim('sender', 'billing'), idem_complete(), "
         "idem_unsent_fail(idem_send('q', 'x'), 'bug')", "1 outgoing message is waiting", True),
    ]:
        sql(statement)
        path, _, query = operator.get("/find", id=statement.split("'")[1]).headers[
            "Location"].partition("?")
        page = operator.get(path, **dict(parse_qsl(query)))
        assert says in page.text, statement
        assert (b">Replay</button>" in page.body) == has_replay, statement
    assert "silent" in operator.get("/cause", consumer="billing", entry="letter", cause="").text


def test_outgoing_messages_that_no_sweeper_tries(operator):
    sql("SELECT idem_claim('sender', 'billing'), idem_complete(), idem_send('q', 'x')")
    sql("SELECT idem_age('2 hours')")
    assert "9 outgoing messages are stuck" in operator.get("/").text
    assert "sender No process has taken" in operator.get("/causes").text


def test_finding(operator):
    assert operator.get("/find", id=" order-1001 ").status == 302
    sql("SELECT idem_import('order-1001', 'mail')")
    assert "billing mail" in operator.get("/find", id="order-1001").text
    for message_id in ["unknown", "", "x" * 5000]:
        assert "No message has this id" in operator.get("/find", id=message_id).text


def test_paging(operator):
    sql("SELECT idem_fail(n, 'billing', repeat('x', n), 'x') FROM generate_series(1, 50) n")
    first, second = (operator.get("/causes", page=page) for page in (1, 2))
    assert (first.text.count("Replay…"), second.text.count("Replay…")) == (50, 4)
    assert first.text.endswith("Next") and second.text.endswith("Previous")


def test_bad_requests(operator):
    for page in [operator.get("/message"), operator.get("/find", id="\0"),
                 operator.get("/causes", page=10 ** 30), settle(operator, "forget"),
                 operator.post("/cause", **BAD_DATA, action="dismiss"),
                 operator.post("/cause", {"messages": 3, "until": ""}, **BAD_DATA,
                               action="dismiss")]:
        assert page.status == 400 and "Back to the" in page.text
    assert value("SELECT count(*) FROM idem_resolution") == 0
