"""The two MassTransit services of examples/bus, each killed before and after it publishes."""
import json
from concurrent.futures import ThreadPoolExecutor

import rabbit
from databases import connect
from envelopes import envelope
from kill_points import message_id
from programs import dotnet, needs_dotnet
from waiting import eventually, wait_until
from work import COMMIT_LOCK, Work

pytestmark = needs_dotnet
SCHEMA = "inbox"

# By order.
POINTS = {1: "before publishing", 2: "after publishing"}


class Service:
    def __init__(self, name, mode, database, channel, start):
        self._name, self._database, self._channel = name, database, channel
        channel.queue_declare(name, durable=True)
        self._process = start(name, [*dotnet("Buses"), mode])

    def process(self, messages, output):
        """Each order's first copy meets a kill. Returns what it has published, by order."""
        for order, point in POINTS.items():
            first, *copies = messages[order]
            self._kill_at(point, first)
            assert self._unsent() == 1
            self._process.start()
            for copy in copies:
                self._channel.basic_publish("", self._name, *copy)
            wait_until(lambda order=order: order in self._orders() and not self._unsent(),
                       f"order {order} is processed and published")
        eventually(lambda: rabbit.queues()[self._name], 0)
        self._process.kill()
        assert self._orders() == list(POINTS)

        published = {order: [] for order in POINTS}
        for properties, body in rabbit.take_all(self._channel, output):
            message = json.loads(body)["message"]
            published[message.get("order", message)["orderId"]].append((body, properties))
        for copies in published.values():
            assert len({properties.message_id for _, properties in copies}) == 1
        assert len(published[2]) > 1, "the message that was not deleted is published again"
        return published

    def _kill_at(self, point, message):
        """Delivers the message, and kills the service where a lock has stopped it."""
        with ThreadPoolExecutor() as background, connect() as holder, connect() as second:
            holder.execute(f"BEGIN; SELECT pg_advisory_xact_lock({COMMIT_LOCK})")
            self._channel.basic_publish("", self._name, *message)
            wait_until(lambda: self._blocked_by(holder), "it commits")
            backend = self._blocked_by(holder)
            if point == "after publishing":
                # Granted as the handler commits, this lock stops idem_sent().
                background.submit(second.execute, "BEGIN; LOCK idem_outbox IN SHARE MODE")
                self._await_lock_request("ShareLock")
                holder.execute("ROLLBACK")
                self._await_lock_request("RowExclusiveLock")
                backend = self._blocked_by(second)
            self._process.kill()
            if point == "after publishing":
                self._database.execute("SELECT pg_terminate_backend(%s, 60000)", backend)
            holder.rollback()
            second.rollback()
        eventually(lambda: self._database.rows(
            "SELECT pid FROM pg_stat_activity WHERE pid = %s", *backend), [])

    def _blocked_by(self, session):
        return self._database.row(
            "SELECT pid FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"
            " AND application_name = %s", session.info.backend_pid, self._process.application)

    def _await_lock_request(self, mode):
        wait_until(lambda: self._database.rows(
            "SELECT pid FROM pg_locks WHERE relation = 'idem_outbox'::regclass AND NOT granted"
            " AND mode = %s", mode), f"a session waits for a {mode}")

    def _unsent(self):
        return self._database.value("SELECT count(*) FROM idem_unsent_take(%s, 100, '0', '0')",
                                    self._name)

    def _orders(self):
        return [order for order, in self._database.rows(
            "SELECT order_id FROM reservation WHERE consumer = %s ORDER BY 1", self._name)]


def test_each_order_takes_effect_once_and_is_published_under_one_id(database, channel, start):
    # The test carries the first service's messages to the second, in order to time each kill.
    for event in ("StockReserved", "OrderConfirmed"):
        channel.exchange_declare(f"Bookstore:{event}", "fanout", durable=True)
        channel.queue_declare(event, durable=True)
        channel.queue_bind(event, f"Bookstore:{event}")
    Work("ReserveStock")  # for its trigger
    placed = {order: [envelope("masstransit", message_id(order),
                               {"order_id": order, "title": "Dune", "copies": 1})]
              for order in POINTS}
    reserved = Service("ReserveStock", "masstransit", database, channel, start).process(
        placed, "StockReserved")
    Service("ConfirmOrder", "confirm", database, channel, start).process(reserved, "OrderConfirmed")
