"""The two MassTransit services of examples/bus, each killed before and after it publishes."""
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pika

from envelopes import envelope
from kill_points import message_id
from lib import Consumer, Work, connect, dotnet, equal, finish, ok, queues, register, wait_until

PROGRAM = dotnet("Buses/Buses.dll")
POINTS = ["before publishing", "after publishing"]
ORDERS = [7000, 7001]  # not those that other parts leave behind


def blocked_by(session):
    row = database.execute(
        "SELECT pid FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"
        " AND application_name LIKE 'chain %%'", [session.info.backend_pid]).fetchone()
    return row and row[0]


def awaits_outbox(mode):
    return database.execute(
        "SELECT 1 FROM pg_locks WHERE relation = 'idem_outbox'::regclass AND NOT granted"
        " AND mode = %s", [mode]).fetchone()


def kill_at(point, service, consumer, message):
    """Delivers one copy of the message, and kills the service where a lock has stopped it."""
    with connect() as holder, connect() as second, ThreadPoolExecutor() as background:
        holder.execute("BEGIN; SELECT pg_advisory_xact_lock(24)")  # holds the commit, see Work
        channel.basic_publish("", consumer, *message)
        wait_until(lambda: blocked_by(holder), f"{consumer} to commit", 180)
        backend = blocked_by(holder)
        if point == "after publishing":
            # Granted as the handler commits, this lock stops idem_sent().
            background.submit(second.execute, "BEGIN; LOCK idem_outbox IN SHARE MODE")
            wait_until(lambda: awaits_outbox("ShareLock"), "the lock request")
            holder.execute("ROLLBACK")
            wait_until(lambda: awaits_outbox("RowExclusiveLock"), "the deletion", 180)
            backend = blocked_by(second)
        service.kill()
        if point == "after publishing":
            database.execute("SELECT pg_terminate_backend(%s, 60000)", [backend])
        holder.rollback()
        second.rollback()
    wait_until(lambda: not database.execute(
        "SELECT 1 FROM pg_stat_activity WHERE pid = %s", [backend]).fetchone(), "its session's end")
    equal(unsent(consumer), 1, f"{consumer}, killed {point}: its message is stored")
    service.start()


def unsent(consumer):
    return database.execute(
        "SELECT count(*) FROM idem_unsent_next(%s, 100, '0')", [consumer]).fetchone()[0]


def effects(consumer):
    return [row[0] for row in database.execute(
        "SELECT order_id FROM reservation WHERE consumer = %s AND order_id = ANY (%s) ORDER BY 1",
        [consumer, ORDERS])]


def play(mode, consumer, messages, output):
    """Kills the service once per message, and returns what it published, with copies."""
    channel.queue_declare(consumer, durable=True)
    register(consumer)
    service = Consumer("chain", mode, ["dotnet", PROGRAM, mode])
    try:
        # Each order's first copy meets a kill. The others follow.
        for point, order in zip(POINTS, ORDERS, strict=True):
            first, *copies = messages[order]
            kill_at(point, service, consumer, first)
            for copy in copies:
                channel.basic_publish("", consumer, *copy)
            wait_until(lambda order=order: order in effects(consumer) and not unsent(consumer),
                       f"order {order}", 180)
        wait_until(lambda: not queues()[consumer], "the last acknowledgement", 180)
    finally:
        service.kill()
    equal(effects(consumer), ORDERS, f"{consumer}: one effect per order")
    published = {}
    while (delivery := channel.basic_get(output, auto_ack=True))[0]:
        message = json.loads(delivery[2])["message"]
        order = message.get("order", message)["orderId"]
        published.setdefault(order, []).append((delivery[2], delivery[1]))
    equal({order: len({properties.message_id for _, properties in copies})
           for order, copies in published.items()},
          dict.fromkeys(ORDERS, 1), f"{consumer}: one message id published per order")
    ok(len(published[ORDERS[-1]]) > 1, f"{consumer}: an undeleted message is published again")
    return published


broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"] + "?heartbeat=0"))
channel = broker.channel()
# The test carries the first service's messages to the second, in order to time each kill.
for event in ("StockReserved", "OrderConfirmed"):
    channel.exchange_declare(f"Bookstore:{event}", "fanout", durable=True)
    channel.queue_declare(event, exclusive=True)
    channel.queue_bind(event, f"Bookstore:{event}")
work = Work("ReserveStock")
database = work.database
try:
    placed = {order: [envelope("masstransit", message_id(order),
                               {"order_id": order, "title": "Dune", "copies": 1})]
              for order in ORDERS}
    reserved = play("masstransit", "ReserveStock", placed, "StockReserved")
    play("confirm", "ConfirmOrder", reserved, "OrderConfirmed")
finally:
    work.end()
    database.execute("DELETE FROM reservation WHERE order_id = ANY (%s)"
                     " AND consumer IN ('ReserveStock', 'ConfirmOrder')", [ORDERS])
    channel.queue_delete("ConfirmOrder")
finish()
