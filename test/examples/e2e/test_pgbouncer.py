"""Claims through PgBouncer in transaction mode, where clients share three server connections."""
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest
from daemons import connect_through_pgbouncer
from databases import register
from psycopg.pq import TransactionStatus
from settings import EDITION
from waiting import wait_until

CONSUMER = "pgbouncer"


@pytest.fixture
def clients(database, daemons):
    register(CONSUMER)
    daemons.start_pgbouncer()
    yield [connect_through_pgbouncer() for _ in range(3)]
    assert database.rows(
        """SELECT l.* FROM pg_locks l JOIN pg_stat_activity USING (pid)
           WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'""") == []


def claim(session, message_id, **options):
    """In the session's transaction, if it has one."""
    arguments = "".join(f", {name} => %s" for name in options)
    is_idle = session.info.transaction_status == TransactionStatus.IDLE
    with session.transaction() if is_idle else nullcontext():
        outcome = session.value(f"SELECT idem_claim(%s, %s{arguments})", message_id, CONSUMER,
                                *options.values())
        if outcome == "claimed":
            session.execute("SELECT idem_complete()")
    return outcome


def test_the_clients_do_share_a_server_connection(clients):
    assert len({client.value("SELECT pg_backend_pid()") for client in clients * 3}) == 1


@pytest.mark.parametrize(("end", "outcome"), [("COMMIT", "duplicate"), ("ROLLBACK", "claimed")])
def test_a_copy_waits_for_the_first_transaction(clients, database, end, outcome):
    first, second, third = clients
    first.execute("BEGIN")
    assert claim(first, "m") == "claimed"
    with ThreadPoolExecutor() as background:
        copy = background.submit(claim, second, "m")
        try:
            wait_until(lambda: database.rows(
                "SELECT pid FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0"),
                "the copy waits")
        finally:
            first.execute(end)
        assert copy.result() == outcome
    assert claim(third, "m") == "duplicate"


def test_max_wait_ends_with_busy_and_keeps_the_transaction(clients):
    holder, other, _ = clients
    holder.execute("BEGIN")
    claim(holder, "held")
    assert claim(other, "held", max_wait="0") == "busy"
    assert claim(other, "held", max_wait="50 ms") == "busy"
    with other.transaction():
        assert claim(other, "held", max_wait="0") == "busy"
        assert claim(other, "free", max_wait="0") == "claimed"
    holder.execute("ROLLBACK")
    assert claim(other, "held", max_wait="0") == "claimed"


def test_a_claim_ends_with_its_savepoint(clients):
    holder, other, _ = clients
    holder.execute("BEGIN; SAVEPOINT s")
    claim(holder, "m")
    holder.execute("ROLLBACK TO s")
    assert claim(other, "m", max_wait="0") == "claimed"
    holder.execute("COMMIT")


def test_a_client_that_is_gone_frees_its_claim(clients):
    holder, other, _ = clients
    holder.execute("BEGIN")
    claim(holder, "m")
    holder.close()
    wait_until(lambda: claim(other, "m", max_wait="100 ms") == "claimed", "the claim is free")


def test_a_batch_recognizes_copies(clients):
    first, second, _ = clients
    claim(first, "known")
    with second.transaction():
        outcomes = second.rows("SELECT outcome FROM idem_claim_many(%s, %s)",
                               ["new", "known", "new"], CONSUMER)
        second.execute("SELECT idem_complete()")
    assert outcomes == [("claimed",), ("duplicate",), ("duplicate",)]


def test_any_client_can_continue_a_two_phase_record(clients):
    def begin(client):
        return client.value("SELECT (idem_begin('m', %s, lease => '0')).outcome", CONSUMER)

    first, second, third = clients
    assert begin(first) == "claimed"
    assert begin(second) == "needs_reconciliation"
    assert third.value("SELECT idem_takeover('m', %s, '1 min')", CONSUMER) == 2
    assert begin(second) == "in_progress"
    assert first.value("SELECT idem_complete('m', %s, attempt => 2)", CONSUMER) is True
    assert claim(second, "m") == "duplicate"


def test_a_result_belongs_to_the_transaction_and_not_to_the_connection(clients):
    first, second, third = clients
    with first.transaction():
        claim(first, "m")
        assert first.value("SELECT idem_finish('1'::jsonb)") == 1
    assert second.value("SELECT idem_finish('2'::jsonb)") == 0
    assert third.value("SELECT idem_result('m', %s)", CONSUMER) == 1


if EDITION == "extension":
    def test_an_exemption_from_the_guard_ends_with_its_transaction(clients):
        with clients[0].transaction():
            clients[0].execute("SET LOCAL idem_inbox.require_finish = off")
            clients[0].execute("SELECT idem_claim('m', %s)", [CONSUMER])
        assert {client.value("SHOW idem_inbox.require_finish") for client in clients} == {"on"}
