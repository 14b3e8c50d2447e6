"""From other inboxes to idem_inbox while messages flow, with their real consumers and the
statements of docs/guides/migration.md."""
import random
import re
import subprocess
import uuid

import pytest
import rabbit
from databases import administer, connect
from programs import CONSUMERS, dotnet, needs_dotnet
from settings import TOP
from waiting import eventually, wait_until
from work import Work, order_body

pytestmark = needs_dotnet

MANY = 400
QUARTER = MANY // 4


class Page:
    """A section of docs/guides/migration.md."""

    COLUMNS = """
        SELECT attname, format_type(atttypid, atttypmod), attnotnull,
               ARRAY(SELECT pg_get_indexdef(indexrelid) FROM pg_index
                     WHERE indrelid = attrelid AND indisunique)
        FROM pg_attribute WHERE attrelid = %s::regclass AND attnum > 0 ORDER BY attnum"""

    def __init__(self, heading):
        page = (TOP / "docs/guides/migration.md").read_text()
        section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        self.blocks = re.findall(r"^```sql\n(.*?)^```", section, re.DOTALL | re.MULTILINE)
        tables = (TOP / "test/examples/manual/migration.sql").read_text()
        self.table = tables.split(f"\n-- ## {heading}\n")[1].split("\n-- ## ")[0]

    def check_table(self, database):
        """The page's sample table is as the old consumer has made it."""
        administer("CREATE DATABASE page")
        with connect(dbname="page") as page:
            page.execute(self.table)
            name = page.value(
                "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND oid >= 16384")
            columns = page.rows(self.COLUMNS, name)
        administer("DROP DATABASE page")
        assert columns == database.rows(self.COLUMNS, name)

    def start(self, step):
        [block] = [b for b in self.blocks if b.startswith(f"-- step {step}\n")]
        return subprocess.Popen(["psql", "-qXAt", "-v", "ON_ERROR_STOP=1", "-c", block],
                                stdout=subprocess.PIPE, text=True)

    def run(self, step):
        psql = self.start(step)
        output = psql.communicate()[0]
        assert psql.returncode == 0, f"step {step}"
        return output


@pytest.mark.parametrize(("queue", "heading", "acknowledges_first", "deduplicates"), [
    pytest.param("table.v1", "A plain inbox table", False, True, id="table"),
    pytest.param("wolverine.v1", "Wolverine", True, True, id="wolverine"),
    pytest.param("cap.v1", "CAP", True, False, id="cap"),
])
def test_every_message_is_processed_once(queue, heading, acknowledges_first, deduplicates, database,
                                         channel, start):
    def publish(orders):
        for order in orders:
            rabbit.publish(channel, queue, ids[order], order_body(order))

    def publish_some_twice(orders):
        orders = [*orders, *random.sample(orders, len(orders) // 2)]
        publish(random.sample(orders, len(orders)))

    def await_effects(count):
        wait_until(lambda: work.effects()[1] >= count, f"{count} orders are processed", 300)

    def await_lock(application, event):
        wait_until(lambda: database.rows(
            "SELECT pid FROM pg_stat_activity WHERE application_name = %s AND wait_event = %s",
            application, event), f"{application} waits for a lock")

    page, work = Page(heading), Work(queue)
    ids = [str(uuid.uuid4()) for _ in range(MANY)]
    publish_to_old = publish_some_twice if deduplicates else publish
    channel.queue_declare(queue, durable=True)
    # The old consumers create their own tables. The last grant is step 1.
    database.execute(f"""GRANT CREATE ON DATABASE {database.info.dbname} TO app;
                         GRANT CREATE ON SCHEMA public TO app;
                         GRANT EXECUTE ON FUNCTION idem_import TO app""")
    publish_to_old(range(QUARTER))
    old = start(queue, [*dotnet("OldConsumer"), queue], "old")
    await_effects(QUARTER // 2 + 1)
    page.check_table(database)

    work.hold()
    publish_to_old(range(QUARTER, QUARTER * 2))
    work.await_commit()
    trigger = page.start("2")
    if not acknowledges_first:
        # Otherwise neither the import nor the trigger would see the held message's record.
        await_lock("psql", "relation")
        work.release()
    assert trigger.wait() == 0
    assert int(page.run("3")) > QUARTER // 2
    if acknowledges_first:
        work.release()

    start(queue, [*CONSUMERS["python"], queue], "new")
    publish_some_twice(range(QUARTER * 3))
    await_effects(QUARTER * 3)
    if not deduplicates:
        # The old one returns duplicates, and would go on while the new one is held.
        eventually(lambda: rabbit.queues()[queue], 0)
    work.hold()
    publish(range(QUARTER * 3, MANY - 1))
    if acknowledges_first:
        wait_until(lambda: int(page.run("5, unfinished")) > 10,
                   "the old one has acknowledged more messages than it processes at once")
        refusal = page.start("5")
        work.release()
        assert refusal.wait() == 0
        eventually(lambda: page.run("5, unfinished"), "0\n")
        old.kill()
    else:
        await_lock(old.application, "advisory")
        old.kill()
        work.release()
    await_effects(MANY - 1)
    page.run("6")

    publish(range(MANY))
    work.await_order(MANY - 1)
    assert work.effects() == (MANY, MANY)
