"""The ORM examples with a result cache, a read replica and an enclosing transaction.

Each program in orms/ loads an example, turns on what its ORM offers, and prints what
happens. Lines starting with "control" prove that the cache or the routing is active.
"""
import subprocess

import pytest
from databases import register
from programs import PYTHON
from settings import EXAMPLES, HERE
from waiting import TIMEOUT

CACHED = "control: a SELECT is cached"
ROUTED = "control: a SELECT goes to the replica"
TWICE = "twice: claimed duplicate"
# A delivery inside a transaction that rolls back, then a redelivery.
REFUSED = "enclosed: refused claimed"
INDEPENDENT = "enclosed: claimed duplicate"
NODE = ["node", HERE / "orms/node_orms.js"]
ORMS = {
    "activerecord": (["ruby", HERE / "orms/activerecord.rb"],
                     [CACHED, ROUTED, TWICE, REFUSED, "reading role: 25006", "rollback: raised"]),
    "django": ([PYTHON, HERE / "orms/routed_django.py"], [ROUTED, TWICE, REFUSED]),
    "sqlalchemy": ([PYTHON, HERE / "orms/routed_sqlalchemy.py"],
                   [CACHED, ROUTED, TWICE, INDEPENDENT]),
    "knex": (NODE, [TWICE, REFUSED]),
    "kysely": (NODE, [TWICE, REFUSED]),
    "drizzle": (NODE, [CACHED, ROUTED, TWICE, REFUSED]),
    "sequelize": (NODE, [ROUTED, TWICE, INDEPENDENT]),
    "typeorm": (NODE, [CACHED, ROUTED, TWICE, REFUSED]),
}


@pytest.fixture(autouse=True)
def _replica(server, database, directory, monkeypatch):
    register(*ORMS)
    database.execute("""
        CREATE TRIGGER claimed BEFORE INSERT ON reservation
            FOR EACH ROW EXECUTE FUNCTION idem_require_claim();
        CREATE VIEW probe AS SELECT pg_is_in_recovery() AS replica, gen_random_uuid() AS token""")
    standby = server.make_standby(directory / "standby", directory, server.port)
    standby.add_settings("listen_addresses = ''")
    standby.start()
    monkeypatch.setenv("REPLICA_HOST", str(directory))
    monkeypatch.setenv("DRIVERS", str(EXAMPLES / "drivers"))
    yield
    standby.crash()


@pytest.mark.parametrize("name", ORMS)
def test_a_claim_reaches_the_primary_in_the_works_transaction(name, database):
    command, expected = ORMS[name]
    output = subprocess.check_output([*command, name], text=True, timeout=TIMEOUT)
    assert output.splitlines() == expected
    assert database.rows("SELECT order_id FROM reservation WHERE order_id > 10 ORDER BY 1") == [
        (11,), (12,)]
