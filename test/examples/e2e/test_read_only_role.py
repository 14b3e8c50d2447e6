"""The guard of docs/sql/claims.md against writes after a handler's ROLLBACK."""
import re

import pytest
from daemons import connect_through_pgbouncer
from databases import connect
from guides import migration
from managed import hand_over
from manual import example
from psycopg import OperationalError
from psycopg.errors import NoDataFound, ReadOnlySqlTransaction
from settings import EDITION, EXAMPLES

CREDIT = "INSERT INTO entry VALUES ('credit')"
BEGINNINGS = ["BEGIN READ WRITE", "BEGIN; SET TRANSACTION READ WRITE"]
MISTAKES = {
    "ROLLBACK": "refused",
    "ROLLBACK; BEGIN": "refused",
    "ROLLBACK; BEGIN READ WRITE": "lost",
    "ROLLBACK AND CHAIN": "lost",
}


def deliver(session, begin, message, *mistakes):
    try:
        session.execute(begin)
        if session.value("SELECT inbox.idem_claim(%s::text, 'billing')", message) == "claimed":
            for statement in "INSERT INTO entry VALUES ('debit')", *mistakes, CREDIT:
                session.execute(statement)
            session.execute("SELECT inbox.idem_complete()")
        session.execute("COMMIT")
        return "ok"
    except ReadOnlySqlTransaction:
        return "refused"
    except NoDataFound:
        return "lost"
    finally:
        session.rollback()


def set_up(database, inbox):
    """Returns the name of the page's role, which is a member of the database's owner."""
    owner = hand_over(database)
    script = migration(inbox) if inbox != "starter" else (
        (EXAMPLES / "starter/inbox.sql").read_text()
        + example("docs/start/starter.md", "consumers"))
    if inbox == "extension":
        database.execute(script)
    database.execute(f"SET ROLE {owner}; {script}; CREATE TABLE entry (side text); RESET ROLE")
    database.execute(re.sub(r"\bapp", owner, example("docs/sql/claims.md", "read-only-role")))
    return f"{owner}_consumer"


@pytest.mark.parametrize("inbox", sorted({EDITION, "portable", "starter"}))
def test_each_message_takes_effect_once(create_database, daemons, inbox):
    database = create_database(edition=None)
    role = set_up(database, inbox)
    with pytest.raises(OperationalError, match="read-only"):
        connect(user=role, target_session_attrs="read-write")
    daemons.start_pgbouncer(user=role)
    direct = connect(user=role, target_session_attrs="primary")

    for number, session in enumerate([direct, connect_through_pgbouncer()]):
        for begin in BEGINNINGS:
            for mistake, answer in MISTAKES.items():
                message = f"{number} {begin} {mistake}"
                assert deliver(session, begin, message, mistake) == answer
                assert [deliver(session, begin, message) for _ in range(2)] == ["ok", "ok"]
                assert sorted(database.rows("DELETE FROM entry RETURNING side")) == [
                    ("credit",), ("debit",)]

    assert deliver(direct, "BEGIN", "m") == "refused"
    with pytest.raises(ReadOnlySqlTransaction):
        direct.execute("SELECT inbox.idem_maintain()")
    direct.execute("BEGIN READ WRITE; SELECT inbox.idem_maintain(); COMMIT")

    direct.execute("SET default_transaction_read_only = off")
    assert deliver(direct, "BEGIN", "m", "ROLLBACK") == "lost"
    assert database.rows("TABLE entry") == [("credit",)], "without the guard, the write stays"
