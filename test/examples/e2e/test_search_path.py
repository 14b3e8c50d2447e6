"""The examples in a database like that of "make try", with the inbox in a schema of its own."""
import pytest
from programs import CONSUMERS
from rabbit import publish_orders
from waiting import wait_until
from work import Work

COMMANDS = {
    # The first two do not depend on what schema.sql has added to the search path.
    "runner": ["env", "PGOPTIONS=-c search_path=public", *CONSUMERS["python"]],
    "package": ["env", "PGOPTIONS=-c search_path=public", *CONSUMERS["batch"]],
    "sql": CONSUMERS["ruby"],
}


@pytest.mark.parametrize("kind", COMMANDS)
def test_every_order_takes_effect_once(kind, create_database, channel, start):
    database = create_database(schema="inbox")
    assert database.value("SHOW search_path") == '"$user", public, inbox'
    orders = publish_orders("orders", 5, "stock")
    work = Work("stock")
    start("stock", [*COMMANDS[kind], "stock"])
    wait_until(lambda: work.effects()[1] == orders and work.duplicates(), "all are processed")
    assert work.effects() == (orders, orders)
