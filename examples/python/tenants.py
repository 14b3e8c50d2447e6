"""A database for each tenant, as docs/packages/tenants.md describes.

A runner that polls keeps connections open, which many databases cannot afford. So each call gets a
runner of its own, and a loop visits the databases in turn for their retries, sends and maintenance.

    tenants = Tenants(lambda: {"acme": "dbname=tenant_acme"}, publish)
    loop = threading.Thread(target=tenants.serve, args=[stopping])
    loop.start()
    tenants.handle(Message("order-1", b"Dune", headers={"tenant": "acme"}))
    loop.join()  # returns after your shutdown code has called stopping.set()

Run serve() in a thread or a process of its own. If you use a thread, join it before the main thread
ends, because Python's executors accept no work after that.

Call handle() from your endpoint or your own source, because the consumers for RabbitMQ and Kafka
need a runner that polls. Each call has up to three connections, so limit how many run at once. Each
new runner logs its start, so limit the logger idem_inbox to warnings and errors.

Each database needs an inbox with the consumer "billing" and the sender "web", and this table:

    CREATE TABLE invoice (id serial PRIMARY KEY, item text);
"""
import logging
import re
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from idem_inbox import Delivered, InvalidMessage, Message, Outgoing, Properties
from idem_inbox.psycopg import Relay, Runner
from psycopg import Connection

PAUSE, PAUSE_AFTER_ERROR = 30, 120  # seconds between a tenant's visits
CONCURRENT_VISITS = 8  # each has at most three connections
# For a handler, and for a publish or an effect. No try begins in the last 13 seconds of a runner's
# visit, which are twice this limit and three more, so raise the times together.
TIME_LIMIT = 5
RUNNER_SECONDS, RELAY_SECONDS = 20, 15


class UnknownTenant(Exception):
    """This process may not have heard of a new tenant yet, so have the message sent again."""


def tenant_of(message: Message | Outgoing) -> str:
    tenant = (message.headers or {}).get("tenant")
    if not (isinstance(tenant, str) and re.fullmatch("[a-z0-9_]{1,40}", tenant)):
        raise InvalidMessage("the message has no valid tenant")
    return tenant


def prefixed(message: Message, name: object) -> str | None:
    """A missing id or message key stays missing."""
    return f"{tenant_of(message)}/{name}" if name else None


def bill(tx: Connection[Any], message: Delivered) -> None:
    tenant = tenant_of(message)
    tx.execute("INSERT INTO invoice (item) VALUES (%s)", [message.body.decode()])
    message.send("charge", message.body, {"tenant": tenant},
                 properties=Properties(id_name=f"{tenant}/charge"))


def charge(payment: Outgoing) -> None:
    """An effect, which would call your payment provider."""
    item = (payment.body or b"").decode()
    print(f"charged {tenant_of(payment)} {item} {payment.idempotency_key}")


class Tenants:
    """databases: returns the connection strings by tenant. Its answer may change at any time. Many
        threads call it, for every message and once a second, so it should be cached.
    publish: gives an outgoing message to your broker, and waits for the confirmation. It must be
        thread-safe.
    """

    def __init__(self, databases: Callable[[], Mapping[str, str]],
                 publish: Callable[[Outgoing], None]) -> None:
        self._databases = databases
        self._publish = publish

    def handle(self, message: Message) -> None:
        """After InvalidMessage, reject the message. After any other error, have it sent again."""
        tenant = tenant_of(message)
        database = self._databases().get(tenant)
        if database is None:
            raise UnknownTenant(tenant)
        with self._runner(database) as runner:
            runner.handle(message)

    def serve(self, stopping: threading.Event) -> None:
        """Visits each tenant again and again. Once told to stop, it finishes the running visits."""
        visits: dict[str, Future[float]] = {}  # until the pause after each has ended
        pool = ThreadPoolExecutor(CONCURRENT_VISITS)
        while not stopping.wait(1):
            now = time.monotonic()
            visits = {tenant: visit for tenant, visit in visits.items()
                      if not visit.done() or visit.result() > now}
            for tenant in self._names():
                if tenant not in visits:
                    visits[tenant] = pool.submit(self._visit, tenant)
        pool.shutdown(cancel_futures=True)

    def _names(self) -> list[str]:
        try:
            return list(self._databases())
        except Exception:
            logging.exception("cannot list the tenants")
            return []

    def _visit(self, tenant: str) -> float:
        """Returns when the next visit is due. One that leaves a backlog joins the queue again."""
        try:
            database = self._databases().get(tenant)  # it may have been removed while it waited
            pause = PAUSE if database is None or self._run_due(database) else 0
        except Exception:
            logging.exception("cannot serve the tenant %s", tenant)
            pause = PAUSE_AFTER_ERROR
        return time.monotonic() + pause

    def _run_due(self, database: str) -> bool:
        """Returns False if the time has run out. The relay publishes what requests have sent."""
        with self._runner(database) as runner:
            is_runner_done = runner.run_due(RUNNER_SECONDS)
        with Relay(database, "web", publish=self._publish, polling=False, time_limit=TIME_LIMIT,
                   publish_timeout=TIME_LIMIT) as relay:
            is_relay_done = relay.run_due(RELAY_SECONDS)
        return is_runner_done and is_relay_done

    def _runner(self, database: str) -> Runner:
        return Runner(database, "billing", bill, effects={"charge": charge}, publish=self._publish,
                      find_id=lambda message: prefixed(message, message.id),
                      find_key=lambda message: prefixed(message, message.key),
                      maintain=True, polling=False, slots=2, time_limit=TIME_LIMIT,
                      publish_timeout=TIME_LIMIT)
