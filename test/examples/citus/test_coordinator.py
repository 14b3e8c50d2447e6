"""One inbox on the coordinator: races, other nodes, a rebalance, and the usual upkeep."""
import itertools
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from cluster import SANDBOX, TOP, pay, run

from idem_inbox import InvalidMessage, Message
from idem_inbox.psycopg import Inbox
from waiting import wait_until

REMEDY = "only on the Citus coordinator"


def process_all(node, ids, user="app"):
    with node.connect(user) as connection:
        inbox = Inbox(connection, "billing", pause=0)
        return [inbox.process(Message(each), pay) for each in ids]


def test_copies_race_through_every_node(cluster):
    cluster.add(cluster.spare)  # after the setup
    ids = [f"m{n}" for n in range(100)]
    with ThreadPoolExecutor(6) as pool:
        accepted = [pool.submit(process_all, cluster.coordinator, ids) for _ in range(4)]
        refused = [pool.submit(process_all, node, ids, "postgres") for node in cluster.nodes[1:]]

    outcomes = Counter(result.outcome for each in accepted for result in each.result())
    assert outcomes == {"claimed": 100, "duplicate": 300}
    for result in (result for each in refused for result in each.result()):
        assert result.verdict == "retry"
        assert REMEDY in str(result.error)
    assert cluster.payments() == dict.fromkeys(ids, 1)


def test_an_ordinary_role_on_a_worker_is_told_the_remedy(cluster, caplog):
    [result] = process_all(cluster.worker, ["m"])
    assert result.verdict == "retry"
    assert "connect to the coordinator" in caplog.text.lower()


def test_a_claim_that_citus_sends_to_a_shard_is_refused(cluster):
    process_all(cluster.coordinator, ["m"])
    with pytest.raises(psycopg.Error, match=REMEDY):
        cluster.coordinator.rows(
            "SELECT idem_claim('routed', 'billing') FROM payment WHERE message = 'm'")


def test_a_duplicate_writes_nothing(cluster):
    process_all(cluster.coordinator, ["m"])
    assert cluster.coordinator.rows(
        "SELECT idem_claim('m', 'billing'), pg_current_xact_id_if_assigned()"
    ) == [("duplicate", None)]


def test_a_deadlock_across_nodes_is_resolved(cluster):
    process_all(cluster.coordinator, ["row"])
    update = "UPDATE payment SET id = id WHERE message = 'row'"
    claim = "SELECT idem_claim('m', 'billing')"
    halfway = threading.Barrier(2, timeout=120)

    def transact(first, second):
        with cluster.coordinator.connect("app") as connection, connection.transaction():
            connection.execute("SET statement_timeout = '2 min'")
            connection.execute(first)
            halfway.wait()
            connection.execute(second)
            connection.execute("SELECT idem_complete()")

    with ThreadPoolExecutor(2) as pool:
        both = [pool.submit(transact, claim, update), pool.submit(transact, update, claim)]
    assert [each.exception().sqlstate for each in both if each.exception()] == ["40P01"]


def test_rebalance_under_load(cluster):
    coordinator = cluster.coordinator
    stop, acknowledged = threading.Event(), set()

    def consume():
        with coordinator.connect("app") as connection:
            inbox = Inbox(connection, "billing", pause=0)
            for key in (f"m{n}" for n in itertools.count()):
                while inbox.process(Message(key), pay).verdict != "ack":
                    assert not stop.is_set()
                acknowledged.add(key)
                if stop.wait(0.005):
                    return

    def await_progress():
        before = len(acknowledged)
        wait_until(lambda: len(acknowledged) > before + 50)

    with ThreadPoolExecutor(3) as pool:
        consumers = [pool.submit(consume) for _ in range(3)]
        try:
            await_progress()
            cluster.add(cluster.spare)
            before = len(acknowledged)
            coordinator.rows("SELECT rebalance_table_shards(rebalance_strategy => 'by_shard_count',"
                             " shard_transfer_mode => 'force_logical')")
            assert len(acknowledged) > before
            await_progress()
        finally:
            stop.set()
    for consumer in consumers:
        consumer.result()

    assert coordinator.value("SELECT count(*) FROM citus_shards WHERE nodeport = %s",
                             cluster.spare.port) == 2
    assert {result.outcome for result in process_all(coordinator, acknowledged)} == {"duplicate"}
    assert cluster.payments() == dict.fromkeys(acknowledged, 1)
    assert coordinator.health()[0] == "ok"


def test_dead_letters_and_the_sweeper(cluster):
    published = []

    def reject(tx, message):
        pay(tx, message)
        raise InvalidMessage("bug")

    def pay_and_send(tx, message):
        pay(tx, message)
        inbox.send(tx, message, "receipts", message.id)

    def publish(outgoing):
        published.append(outgoing.body)
        if len(published) == 1:
            raise ConnectionError("the broker is away")

    with cluster.coordinator.connect("app") as connection:
        inbox = Inbox(connection, "billing", pause=0, publish=publish)
        assert inbox.process(Message("bad", "x"), reject).verdict == "dead"
        assert cluster.payments() == {}
        cluster.coordinator.rows("SELECT idem_replay('billing')")
        inbox.retry_due(pay_and_send)
        cluster.coordinator.rows("SELECT idem_age('1 hour')")
        assert inbox.sweep() == 1
    assert published == [b"bad", b"bad"]
    assert cluster.payments() == {"bad": 1}
    assert cluster.coordinator.rows("TABLE idem_attention") == []


def test_maintenance(cluster, edition):
    coordinator = cluster.coordinator
    process_all(coordinator, ["m"])

    def has_expired():
        if edition == "portable":
            coordinator.rows("SELECT idem_maintain()")
        if not coordinator.rows("TABLE idem_inbox"):
            return True
        coordinator.rows("SELECT idem_age('30 days')")

    wait_until(has_expired)  # for the extension, through the background worker
    problems = "SELECT h.check FROM idem_health() h WHERE status <> 'ok'"
    wait_until(lambda: not coordinator.rows(problems))
    assert "is a Citus worker" in cluster.worker.health()[1]
    if edition == "extension":
        wait_until(lambda: cluster.worker.rows(problems) == [("citus",)])
    coordinator.rows("CALL idem_unregister('billing')")


def test_a_dump_restores_without_citus(cluster):
    coordinator, dump = cluster.coordinator, SANDBOX / "shop.dump"
    process_all(coordinator, ["m"])
    coordinator.rows("SELECT idem_grant('backup', 'backup'); GRANT SELECT ON payment TO backup")
    run("pg_dump", "-Fc", "--extension=plpgsql|idem_inbox", "-f", dump, coordinator.dsn("backup"))

    plain = f"{cluster.spare.dsn()} dbname=plain"
    cluster.spare.rows("CREATE DATABASE plain")
    try:
        run("pg_restore", "--exit-on-error", "-d", plain, dump)
        with psycopg.connect(plain, autocommit=True) as connection:
            inbox = Inbox(connection, "billing")
            outcomes = [inbox.process(Message(each), pay).outcome for each in ("m", "new")]
            assert outcomes == ["duplicate", "claimed"]
            assert connection.execute("SELECT count(*) FROM payment").fetchall() == [(2,)]
    finally:
        cluster.spare.rows("DROP DATABASE plain WITH (FORCE)")


def test_a_move_to_the_other_edition_keeps_the_setup(cluster, edition):
    process_all(cluster.coordinator, ["m"])
    replace = {"extension": ["-c", "DROP EXTENSION idem_inbox", "-f", "idem_inbox.sql"],
               "portable": ["-f", "uninstall.sql", "-c", "CREATE EXTENSION idem_inbox"]}[edition]
    cluster.coordinator.psql("-1", "-c", f"\\cd {TOP}/portable",
                             "-f", "export.sql", *replace, "-f", "import.sql")

    assert cluster.coordinator.health() == ("ok", "The inbox is on the coordinator.")
    assert process_all(cluster.coordinator, ["m"], "postgres")[0].outcome == "duplicate"
    cluster.add(cluster.spare)
    for node in cluster.nodes[1:]:
        assert REMEDY in str(process_all(node, ["m"], "postgres")[0].error)


def test_the_portable_edition_refuses_distributed_records(empty):
    coordinator = empty.coordinator
    install = ["-f", TOP / "portable/idem_inbox.sql"]
    coordinator.psql(*install)
    with coordinator.connect() as connection:
        inbox = Inbox(connection, "billing", fingerprint="none")
        coordinator.rows("SELECT idem_import('1', 'billing')")
        distribute = "SELECT create_distributed_table('idem_record', 'message_id')"
        with pytest.raises(psycopg.Error, match="because it has triggers"):
            coordinator.rows(distribute)
        coordinator.rows(f"SET citus.enable_unsafe_triggers = on; {distribute}")
        assert "not set up for Citus" in str(inbox.process(Message(1), pay).error)
        with pytest.raises(psycopg.Error, match="idem_record is managed by Citus"):
            coordinator.rows("SELECT idem_use_citus()")

        [(hint,)] = coordinator.rows("SELECT hint FROM idem_health() h WHERE h.check = 'citus'")
        coordinator.rows(hint)
        coordinator.psql(*install)
        assert inbox.process(Message(1), pay).outcome == "duplicate"
    with pytest.raises(psycopg.Error, match="did not complete"):
        coordinator.rows("SELECT idem_claim('alone', 'billing')")
    assert coordinator.rows("SELECT * FROM idem_health() WHERE status = 'error'") == []


def test_health_does_not_suggest_what_citus_refuses(empty):
    coordinator = empty.coordinator
    coordinator.psql("-f", TOP / "portable/idem_inbox.sql")
    coordinator.rows("SELECT create_reference_table('idem_consumer')")
    with pytest.raises(psycopg.Error, match="identity column"):
        coordinator.rows("SELECT undistribute_table('idem_consumer')")
    assert "restore the inbox" in coordinator.value(
        "SELECT hint FROM idem_health() h WHERE h.check = 'citus'")
