"""tenants.py DATABASES: runs examples/python/tenants.py for that many tenants, and prints a table.

While the loop runs, each ordinary tenant gets one message, whose first try fails. The deliveries
are spread over one pause of the loop, in random order, so that retries become due throughout it.
"""
import logging
import os
import random
import statistics
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any

import psycopg
from idem_inbox import Message, Outgoing, RetryLater
from idem_inbox.psycopg import install

EXAMPLE = Path(__file__).parents[2] / "examples/python/tenants.py"
BACKLOG = 50_000
RETRY_AFTER = 10
PATIENCE = 600
CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'"


def create_databases(server: psycopg.Connection[Any], tenants: list[str]) -> None:
    server.execute("CREATE ROLE app LOGIN")
    server.execute("CREATE DATABASE model OWNER app")
    with psycopg.connect(dbname="model", user="app") as model:
        install(model, "inbox")
        model.execute("SELECT inbox.idem_setup('{billing, web}')")
        model.execute("CREATE TABLE invoice (id serial PRIMARY KEY, item text)")
    for tenant in tenants:
        server.execute(f"CREATE DATABASE tenant_{tenant} OWNER app"
                       " TEMPLATE model STRATEGY file_copy")
    server.execute("ALTER DATABASE tenant_down ALLOW_CONNECTIONS false")
    with psycopg.connect(dbname="tenant_busy", user="app") as busy:
        busy.execute("""
            SELECT count(inbox.idem_receive('busy/' || n, 'billing', 'book', '{"tenant": "busy"}'))
            FROM generate_series(1, %s) n""", [BACKLOG])
        busy.execute("ANALYZE")


class Recipe(logging.Handler):
    """The example, with a handler and an effect that keep count."""

    def __init__(self, tenants: list[str]) -> None:
        super().__init__()
        self.names: dict[str, Any] = {}
        exec(EXAMPLE.read_text(), self.names)
        self._bill = self.names["bill"]
        self.names.update(bill=self.bill, charge=self.charge)
        databases = {tenant: f"dbname=tenant_{tenant}" for tenant in tenants}
        self.tenants = self.names["Tenants"](lambda: databases, lambda _event: None)
        self.due_at: dict[str, float] = {}
        self.delays: dict[str, float] = {}
        self.charged: list[str] = []
        self.failed_visits: list[str] = []
        logging.root.addHandler(self)

    def bill(self, tx: object, message: Any) -> None:
        tenant = message.headers["tenant"]
        if tenant in self.due_at:
            self.delays.setdefault(tenant, time.monotonic() - self.due_at[tenant])
        elif tenant != "busy":
            self.due_at[tenant] = time.monotonic() + RETRY_AFTER
            raise RetryLater("not yet", after=RETRY_AFTER)
        self._bill(tx, message)

    def charge(self, payment: Outgoing) -> None:
        self.charged.append(self.names["tenant_of"](payment))

    def emit(self, record: logging.LogRecord) -> None:
        if record.name == "root":
            self.failed_visits.append(record.getMessage().split()[-1])

    def deliver(self, tenants: list[str]) -> None:
        began, gap = time.monotonic(), self.names["PAUSE"] / len(tenants)
        for number, tenant in enumerate(random.Random(1).sample(tenants, len(tenants))):
            time.sleep(max(0, began + number * gap - time.monotonic()))
            self.tenants.handle(Message("1", b"book", headers={"tenant": tenant}))


def main(count: int) -> None:
    ordinary = [str(number) for number in range(count - 2)]
    tenants = ["down", "busy", *ordinary]
    server = psycopg.connect(autocommit=True)
    create_databases(server, tenants)
    os.environ["PGUSER"] = "app"

    recipe, stopping, began = Recipe(tenants), threading.Event(), time.monotonic()
    loop = threading.Thread(target=recipe.tenants.serve, args=[stopping])
    loop.start()
    threading.Thread(target=recipe.deliver, args=[ordinary]).start()
    connections, threads = [], []
    while not set(recipe.charged) >= set(ordinary) and time.monotonic() < began + PATIENCE:
        connections.append(server.execute(CONNECTIONS).fetchall()[0][0])
        threads.append(threading.active_count())
        time.sleep(0.05)
    seconds = time.monotonic() - began
    stopping.set()
    loop.join()

    charges, failures = Counter(recipe.charged), Counter(recipe.failed_visits)
    backlog_done, down_visits = charges.pop("busy", 0), failures.pop("down", 0)
    if charges != Counter(ordinary) or not 0 < backlog_done < BACKLOG:
        sys.exit(f"wrong charges: {charges}, and {backlog_done} of the backlog")
    delays = list(recipe.delays.values())
    print(f"| {count} databases, for {seconds:.0f} seconds | Median | Maximum |\n|---|--:|--:|")
    print(f"| Connections | {statistics.median(connections):.0f} | {max(connections)} |")
    print(f"| Threads | {statistics.median(threads):.0f} | {max(threads)} |")
    print(f"| Delay of a retry (s) | {statistics.median(delays):.0f} | {max(delays):.0f} |")
    print(f"\nThe loop also processed {backlog_done} of the backlog's {BACKLOG} messages."
          f" Failed visits: {down_visits} to the\ndatabase that was down, and {failures.total()}"
          " to the others.")


if __name__ == "__main__":
    main(int(sys.argv[1]))
