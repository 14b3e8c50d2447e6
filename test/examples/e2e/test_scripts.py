"""The consumers that are written in SQL commit nothing if their work loses the claim."""
import subprocess

import pytest
from psycopg.errors import InvalidTransactionTermination, NoDataFound
from settings import EXAMPLES, TOP

CONSUMER = "inventory.reserve-stock"
VARIABLES = {"message": "m", "message_id": "m", "dune": "Dune", "title": "Dune", "order_id": 1,
             "copies": 2, "content": '{"copies": 2}', "shard": "ANY('{0,1}')"}
DEMO = TOP / "tools/demo"
LOSE_CLAIMS = f"""
    CREATE FUNCTION lose_claim() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN PERFORM inbox.idem_release('m', '{CONSUMER}'); RETURN NULL; END $$;
    CREATE TRIGGER lose_claim AFTER UPDATE ON stock_item EXECUTE FUNCTION lose_claim()"""


def psql(file):
    variables = [f"--set={name}={value}" for name, value in VARIABLES.items()]
    return subprocess.run(["psql", "-qX", "--set=ON_ERROR_STOP=1", *variables, "-f", file],
                          check=False).returncode


def reserved(database):
    return database.value("SELECT reserved FROM stock_item")


@pytest.fixture
def shard(create_database):
    database = create_database(edition=None)
    assert psql(EXAMPLES / "sharding/shard.sql") == 0
    database.execute("SELECT add_stock('Dune', 10); SET idem_inbox.require_finish = on")
    return database


@pytest.mark.parametrize("script", [
    EXAMPLES / "citus/reserve.sql",
    *(DEMO / f"{name}.sql" for name in ("claim_complete", "fingerprint", "inbox", "natural_key")),
], ids=lambda path: path.stem)
def test_psql_stops_before_the_commit(shard, script, monkeypatch):
    monkeypatch.setenv("PGOPTIONS", "-c search_path=public,inbox")
    shard.execute("""ALTER TABLE stock_item ADD book_id text DEFAULT 'Dune';
                     ALTER TABLE reservation ALTER title SET DEFAULT 'Dune', ADD book_id text,
                         ADD UNIQUE (order_id, book_id)""")
    shard.execute(LOSE_CLAIMS)
    assert (psql(script), reserved(shard)) == (3, 0)
    shard.execute("DROP TRIGGER lose_claim ON stock_item")
    assert (psql(script), reserved(shard)) == (0, 2)


def test_the_shards_function_fails_without_its_claim(shard):
    shard.execute(LOSE_CLAIMS)
    with pytest.raises(NoDataFound):
        shard.execute("SELECT reserve_stock('Dune', 'm', 1, 2)")
    assert reserved(shard) == 0


def test_the_shards_function_completes_only_its_own_claim(shard):
    with pytest.raises(InvalidTransactionTermination), shard.transaction():
        shard.execute("SELECT inbox.idem_claim('failed', %s)", [CONSUMER])
        assert shard.value("SELECT reserve_stock('Dune', 'm', 1, 2)") == "claimed"
    assert reserved(shard) == 0
