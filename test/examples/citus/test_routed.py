"""examples/citus: an inbox on each node, with claims routed to the shard."""
import psycopg
import pytest
from cluster import SANDBOX, TOP, run

EXAMPLES = TOP / "examples/citus"


@pytest.fixture
def routed(empty):
    """The inbox is on the search path, where carry needs it."""
    empty.coordinator.psql("-c", "CREATE EXTENSION idem_inbox",
                           "-v", "role=app", "-f", EXAMPLES / "cluster.sql",
                           "-c", "GRANT ALL ON stock_item, reservation TO app",
                           "-c", "INSERT INTO stock_item VALUES ('Dune', 100)")
    return empty


def reserve(node, message, user="postgres"):
    return node.psql("-v", f"message_id={message}", "-v", "title=Dune", "-v", "order_id=1",
                     "-v", "copies=1", "-f", EXAMPLES / "reserve.sql", user=user).strip()


def test_an_ordinary_role_claims_through_every_node(routed):
    outcomes = [reserve(node, "m", "app") for node in (routed.coordinator, routed.worker)]
    assert outcomes == ["claimed", "duplicate"]


def test_a_completion_must_be_routed_too(routed):
    with pytest.raises(psycopg.errors.NoDataFound):
        routed.coordinator.rows("""
            BEGIN;
            SELECT idem_claim('m', 'inventory.reserve-stock') FROM stock_item WHERE title = 'Dune';
            INSERT INTO reservation VALUES (1, 'Dune', 1);
            SELECT idem_complete();
            COMMIT""")
    assert reserve(routed.coordinator, "m") == "claimed"
    assert routed.coordinator.value("SELECT count(*) FROM reservation") == 1


def test_a_grant_that_fails_is_reported(empty):
    output = empty.coordinator.psql("-v", "role=typo", "-f", EXAMPLES / "cluster.sql")
    assert output.count('|f|ERROR:  role "typo" does not exist') == 2


def test_the_inbox_gets_its_own_schema(empty):
    empty.coordinator.psql("-v", "role=app", "-f", EXAMPLES / "cluster.sql")
    assert empty.worker.rows(
        "SELECT inbox.idem_claim('m', 'inventory.reserve-stock'), inbox.idem_complete()",
        user="app") == [("claimed", True)]


def test_a_shard_moves_after_carry(routed):
    coordinator, worker, spare = routed.nodes
    assert [reserve(node, "m") for node in (coordinator, worker)] == ["claimed", "duplicate"]
    assert coordinator.health()[0] == worker.health()[0] == "ok"
    worker.rows("SELECT idem_fail('bad', 'inventory.reserve-stock', 'bug', 'x')")

    routed.add(spare)
    run(EXAMPLES / "carry", worker.dsn(), spare.dsn())
    shard = coordinator.value("SELECT get_shard_id_for_distribution_column('stock_item', 'Dune')")
    coordinator.rows("SELECT citus_move_shard_placement(%s, %s, %s, %s, %s, 'block_writes')",
                     shard, str(SANDBOX), worker.port, str(SANDBOX), spare.port)

    assert [reserve(coordinator, each) for each in ("m", "new")] == ["duplicate", "claimed"]
    assert coordinator.value("SELECT count(*) FROM reservation") == 2
    assert coordinator.rows("""
        SELECT idem_claim_retry('bad', 'inventory.reserve-stock'), idem_complete()
        FROM stock_item WHERE title = 'Dune'""") == [("claimed", True)]
    assert spare.rows("TABLE idem_attention") == []


def test_the_inboxes_move_to_the_coordinator(routed):
    coordinator = routed.coordinator
    reserve(coordinator, "m")
    with pytest.raises(Exception, match="after carrying") as refusal:
        coordinator.rows("SELECT idem_use_citus()")

    run(EXAMPLES / "carry", routed.worker.dsn(), coordinator.dsn())
    coordinator.rows(refusal.value.diag.message_hint)
    coordinator.rows("SELECT idem_use_citus()")
    assert coordinator.value("SELECT idem_claim('m', 'inventory.reserve-stock')") == "duplicate"


def test_a_routed_call_alone_can_be_lost(routed):
    """The limit that docs/operations/scaling.md states: Citus takes the call for a read."""
    with routed.coordinator.connect() as connection:
        with connection.transaction():
            connection.execute("""SELECT idem_fail('bad', 'inventory.reserve-stock', 'bug', 'x')
                                  FROM stock_item WHERE title = 'Dune'""")
            routed.worker.crash()
    routed.worker.start()
    assert routed.worker.rows("TABLE idem_letter") == []
