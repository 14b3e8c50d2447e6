"""What an Inbox and send() ask of the inbox. The contract has the same for a runner."""
import psycopg
import pytest

from idem_inbox import Message, UsageError
from idem_inbox.psycopg import Inbox, send


def nothing(*_):
    pass


def set_version(database, version):
    database.execute(f"""CREATE OR REPLACE FUNCTION idem_version() RETURNS text
                         LANGUAGE sql IMMUTABLE RETURN '{version}'""")


@pytest.mark.parametrize("old", ["1.2.0", "1.15.3"])
def test_an_old_inbox_is_refused_until_it_is_updated(inbox_database, old):
    def request():
        with inbox_database.transaction():
            return send(inbox_database, "c", "out", "")

    inbox = Inbox(inbox_database, "c")
    set_version(inbox_database, old)
    for call in request, lambda: inbox.process(Message("a"), nothing):
        with pytest.raises(UsageError, match=r"needs 3.0 or later. Run install\(\)"):
            call()
    set_version(inbox_database, "3.0.0")
    assert request() and inbox.process(Message("a"), nothing).outcome == "claimed"


def test_no_message_is_claimed_until_the_role_has_its_grants(inbox_database):
    inbox_database.execute("""SELECT idem_grant('app', 'consumer');
                              REVOKE ALL ON FUNCTION idem_fail, idem_unsent_lease FROM app""")
    with psycopg.connect(dbname=inbox_database.info.dbname, user="app") as connection:
        inboxes = [Inbox(connection, "c", pause=0, publish=each) for each in (None, nothing)]
        results = [inbox.process(Message("a"), nothing) for inbox in inboxes]
        assert [(each.verdict, str(each.error).partition("cannot execute ")[2])
                for each in results] == [
            ("retry", "idem_fail()."), ("retry", "idem_fail(), idem_unsent_lease().")]
        assert str(results[0].error).startswith("permission denied. Call idem_grant(")
        inbox_database.execute("SELECT idem_grant('app', 'consumer')")
        assert [inbox.process(Message("a"), nothing).outcome for inbox in inboxes] == [
            "claimed", "duplicate"]
