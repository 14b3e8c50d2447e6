"""Five languages on one RabbitMQ: every order takes effect once, whoever dies when."""
import random

import rabbit
from consumer import drain_inbox, revive
from databases import connect
from killer import Killer
from programs import CONSUMERS, chosen
from settings import HAS_DOTNET, MESSAGE_COUNT
from waiting import wait_until
from work import order_body

SCHEMA = "inbox"
FAST = chosen(["python", "batch", "node", "java", "ruby"])
# These are slow to start.
SLOW = chosen(["dotnet", "csharp"] if HAS_DOTNET else [])
# An exchange's queues get the same messages.
EXCHANGES = {"orders": (FAST, MESSAGE_COUNT), "few": (SLOW, MESSAGE_COUNT // 10)}
RANDOM_KILLS = 12

__test__ = bool(FAST or SLOW)  # CONSUMERS may name only those of other brokers.


def totals():
    with connect() as database:
        return {name: tuple(figures) for name, *figures in database.rows(
            """SELECT consumer, count(*), count(DISTINCT order_id), min(order_id), max(order_id),
                      sum(copies), (SELECT count(*) FROM idem_inbox i WHERE i.consumer = r.consumer)
               FROM reservation r GROUP BY 1""")}


def run_through_kills(server, consumers, killer, orders):
    def await_effects(count):
        def has_them():
            killer.step(consumers)
            return database.value("SELECT count(*) FROM reservation") >= count

        with connect() as database:
            wait_until(has_them, f"{count} orders are processed")

    def queues_are_empty():
        killer.step(consumers)
        return not any(rabbit.queues().values())

    for number in range(RANDOM_KILLS):
        await_effects(orders * (number + 1) // (3 * RANDOM_KILLS))
        random.choice(consumers).kill()
    server.crash()
    server.start()
    killer.reconnect()
    wait_until(queues_are_empty, "the queues are empty", 600)


def publish_mismatches(database):
    channel = rabbit.open_channel()
    for name in FAST + SLOW:
        message_id = database.value(
            "SELECT message_id::text FROM idem_inbox WHERE consumer = %s LIMIT 1", name)
        body = order_body(1, "Emma", specversion="1.0", type="OrderPlaced", source="/bookstore",
                          id=message_id)
        rabbit.publish(channel, name, message_id, body)


def test_every_order_takes_effect_once_through_kills_and_restarts(server, database, channel, start):
    orders = {}
    for exchange, (names, count) in EXCHANGES.items():
        orders |= dict.fromkeys(names, rabbit.publish_orders(exchange, count, *names))
        assert [rabbit.queues()[name] for name in names] == [count] * len(names)
    expected = {name: (count, count, 1, count, 2 * count, count) for name, count in orders.items()}
    killer = Killer(orders, kills_per_point=1)
    consumers = [start(name, [*CONSUMERS[name], name], replica)
                 for name in orders for replica in (1, 2)]

    run_through_kills(server, consumers, killer, sum(orders.values()))
    assert killer.stop() == []
    drain_inbox(consumers)
    # A message on its way to or from a retry queue was in neither.
    wait_until(lambda: revive(consumers) or (
        not any(rabbit.queues().values())
        and all(totals()[name][1] == count for name, count in orders.items())),
        "every order is processed")
    assert totals() == expected

    # Some clients get no error from this. They must notice it all the same.
    rabbit.rabbitmqctl("stop_app")
    rabbit.rabbitmqctl("start_app")
    database = connect()
    publish_mismatches(database)
    wait_until(lambda: revive(consumers) or orders.keys() == {name for name, in database.rows(
        "SELECT consumer FROM idem_attention WHERE reason = 'mismatch'")},
        "each consumer has reported its mismatch")
    assert totals() == expected
