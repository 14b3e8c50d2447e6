"""The package on an inbox of an earlier release, and for a role with that release's grant."""
import psycopg
import pytest

from idem_inbox import InvalidMessage, Message
from idem_inbox.psycopg import Inbox

NEW = "receive fail retry_next claim_retry unsent_ready unsent_take unsent_fail".split()


@pytest.fixture(params=["1.1", "1.2", "without the grant"])
def old(request):
    """A connection of the consumer's role, and one of the owner."""
    with psycopg.connect(autocommit=True) as server:
        server.execute("DROP DATABASE IF EXISTS idem_python_old WITH (FORCE)")
        server.execute("CREATE DATABASE idem_python_old")
        with (psycopg.connect(dbname="idem_python_old", autocommit=True) as owner,
              psycopg.connect(dbname="idem_python_old", user="app") as connection):
            is_current = request.param == "without the grant"
            owner.execute("CREATE EXTENSION idem_inbox"
                          + ("" if is_current else f" VERSION '{request.param}'"))
            owner.execute("GRANT ALL ON ALL FUNCTIONS IN SCHEMA public TO app"
                          if request.param == "1.1" else "SELECT idem_grant('app', 'consumer')")
            for name in NEW * is_current:
                owner.execute(f"REVOKE ALL ON FUNCTION idem_{name} FROM app")
            yield connection, owner, request.param
        server.execute("DROP DATABASE idem_python_old WITH (FORCE)")


def test_the_statements_of_1_2_are_used(old, caplog):
    connection, owner, version = old
    published, refusals = [], [InvalidMessage(), ConnectionError()]

    def publish(outgoing):
        if refusals:
            raise refusals.pop()
        published.append(outgoing.body)

    inbox = Inbox(connection, "c", pause=0, publish=publish if version != "1.1" else None)
    for name in "ab":
        assert inbox.process(Message(name, name), lambda *_: 1 / 0).verdict == "dead"
        assert inbox.retry_due(print) == 0
    assert owner.execute("SELECT array_agg(payload #>> '{}' ORDER BY message_id::text)"
                         " FROM idem_attention").fetchone() == (["a", "b"],)
    unavailable = ["fail", "retry_next"]

    if version != "1.1":  # which had no outbox
        assert [inbox.process(Message(name), lambda tx, m: inbox.send(tx, m, "out", None)).verdict
                for name in "cde"] == ["retry", "retry", "ack"]
        assert inbox.sweep(0) == 2
        assert published == [b"" if version == "1.2" else None] * 3
        unavailable += ["send"] * (version == "1.2")
        unavailable += ["unsent_ready", "unsent_fail", "unsent_take"]
    assert [record.args[1] for record in caplog.records if "idem_grant" in record.msg] == [
        f"idem_{name}" for name in unavailable]


def test_a_retry_needs_no_function_of_1_4(old):
    def handler(*_):
        raise ConnectionError

    assert Inbox(old[0], "c", pause=0).process(Message("a", "x"), handler).verdict == "retry"
