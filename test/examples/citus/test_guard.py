"""A program's mistakes and errors must stop it before Citus lets another node commit."""
import psycopg
import pytest
from cluster import Cluster

CLAIM = "SELECT idem_claim('m', 'billing')"
PAY = "INSERT INTO payment (message) VALUES ('m')"
COMPLETE = "SELECT idem_complete()"


def transact(cluster: Cluster, *statements: str) -> None:
    with cluster.coordinator.connect("app") as connection, connection.transaction():
        for statement in statements:
            connection.execute(statement)


def test_an_incomplete_claim_takes_its_work_with_it(cluster: Cluster) -> None:
    with pytest.raises(psycopg.Error, match="did not complete 1 claim"):
        transact(cluster, CLAIM, PAY)
    assert cluster.worker.rows("TABLE pg_prepared_xacts") == []
    assert cluster.payments() == {}

    transact(cluster, CLAIM, PAY, COMPLETE)
    assert cluster.payments() == {"m": 1}


def test_an_ignored_duplicate_is_caught_although_its_work_is_remote(cluster: Cluster) -> None:
    transact(cluster, CLAIM, PAY, COMPLETE)
    with pytest.raises(psycopg.errors.NoDataFound):
        transact(cluster, CLAIM, PAY, COMPLETE)
    assert cluster.payments() == {"m": 1}


def test_the_guard_survives_immediate_constraints(cluster: Cluster) -> None:
    immediate = "SET CONSTRAINTS ALL IMMEDIATE"
    with pytest.raises(psycopg.Error, match="did not complete 1 claim"):
        transact(cluster, CLAIM, PAY, immediate)
    transact(cluster, CLAIM, PAY, immediate, COMPLETE)
    assert cluster.payments() == {"m": 1}


def test_a_pipeline_without_begin_is_one_transaction(cluster: Cluster) -> None:
    def send(*statements: str) -> None:
        with cluster.coordinator.connect("app") as connection, connection.pipeline():
            for statement in statements:
                connection.execute(statement)

    with pytest.raises(psycopg.errors.DivisionByZero):
        send(CLAIM, PAY, "SELECT 1 / 0", COMPLETE)
    assert cluster.payments() == {}
    send(CLAIM, PAY, COMPLETE)
    assert cluster.payments() == {"m": 1}
