"""The examples in a database like that of "make try", with the inbox in a schema of its own."""
import pytest
from programs import CONSUMERS
from rabbit import publish_orders
from waiting import wait_until
from work import Work

SCHEMA = "inbox"
COMMANDS = {"runner": CONSUMERS["python"], "package": CONSUMERS["batch"], "sql": CONSUMERS["ruby"]}


@pytest.mark.parametrize("kind", COMMANDS)
def test_every_order_takes_effect_once(kind, database, channel, start):
    orders = publish_orders("orders", 5, "stock")
    work = Work("stock")
    start("stock", [*COMMANDS[kind], "stock"])
    wait_until(lambda: work.effects()[1] == orders and work.duplicates(), "all are processed")
    assert work.effects() == (orders, orders)
