"""From other inboxes to idem_inbox while messages flow: the real consumers of the old
one, and the statements of docs/guides/migration.md."""
import atexit
import json
import os
import random
import re
import subprocess
import uuid

import pika

from lib import EXAMPLES, TOP, Consumer, Work, connect, dotnet, equal, finish, ok, queues, wait_until

PROGRAM = dotnet("OldConsumer/OldConsumer.dll")
MANY = 400

channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
database = connect()

class Page:
    """A section of docs/guides/migration.md."""

    COLUMNS = """
        SELECT attname, format_type(atttypid, atttypmod), attnotnull,
               ARRAY(SELECT pg_get_indexdef(indexrelid) FROM pg_index
                     WHERE indrelid = attrelid AND indisunique)
        FROM pg_attribute WHERE attrelid = %s::regclass AND attnum > 0 ORDER BY attnum"""

    def __init__(self, heading):
        with open(TOP + "/docs/guides/migration.md", encoding="utf-8") as page:
            section = page.read().split(f"\n## {heading}\n")[1].split("\n## ")[0]
        self.blocks = re.findall(r"^```sql\n(.*?)^```", section, re.DOTALL | re.MULTILINE)
        with open(TOP + "/test/examples/manual/migration.sql", encoding="utf-8") as tables:
            self.table = tables.read().split(f"\n-- ## {heading}\n")[1].split("\n-- ## ")[0]

    def check_table(self):
        """The page's sample table is as the old consumer has made it."""
        database.execute("CREATE DATABASE page")
        with connect(dbname="page") as page:
            page.execute(self.table)
            [name] = page.execute(
                "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND oid >= 16384").fetchone()
            equal(page.execute(self.COLUMNS, [name]).fetchall(),
                  database.execute(self.COLUMNS, [name]).fetchall(), f"{name} is as on the page")
        database.execute("DROP DATABASE page")

    def start(self, step):
        [block] = [b for b in self.blocks if b.startswith(f"-- step {step}\n")]
        return subprocess.Popen(["psql", "-qXAt", "-v", "ON_ERROR_STOP=1", "-c", block],
                                stdout=subprocess.PIPE, text=True)

    def run(self, step):
        psql = self.start(step)
        output = psql.communicate()[0]
        if psql.returncode:
            raise RuntimeError(f"step {step}")
        return output

class Messages:
    """Orders, of which a queue gets some twice."""

    def __init__(self, queue):
        self.queue = queue
        channel.queue_declare(queue, durable=True)
        self.all = [(str(uuid.uuid4()), {"data": {"order_id": i, "title": "Dune", "copies": 2}})
                    for i in range(MANY)]

    def publish(self, messages):
        for message_id, event in messages:
            channel.basic_publish("", self.queue, json.dumps(event),
                                  pika.BasicProperties(message_id=message_id, delivery_mode=2))

    def publish_some_twice(self, messages):
        messages = messages + random.sample(messages, len(messages) // 2)
        random.shuffle(messages)
        self.publish(messages)

def stop(consumer):
    """A failed test must not leave its consumers running."""
    if consumer.process.poll() is None:
        consumer.kill()

def move(queue, heading, acknowledges_first=False, deduplicates=True):
    page = Page(heading)
    messages = Messages(queue)
    work = Work(queue)
    publish_to_old = messages.publish_some_twice if deduplicates else messages.publish
    quarter = MANY // 4

    def done():
        return work.effects()[1]

    def waits(application, event):
        return database.execute(
            """SELECT EXISTS (SELECT FROM pg_stat_activity
               WHERE application_name = %s AND wait_event = %s)""", (application, event)).fetchone()[0]

    publish_to_old(messages.all[:quarter])
    old = Consumer(queue, "old", ["dotnet", PROGRAM, queue])
    atexit.register(stop, old)
    wait_until(lambda: done() > quarter // 2, "the old consumer", 300)
    page.check_table()

    # with a message in work
    work.hold()
    publish_to_old(messages.all[quarter:quarter * 2])
    work.wait()
    trigger = page.start("2")
    if not acknowledges_first:
        # whose record neither the import nor the trigger would see
        wait_until(lambda: waits("psql", "relation"), "CREATE TRIGGER, which has to wait")
        work.release()
    equal(trigger.wait(), 0, "step 2")
    ok(int(page.run("3")) > quarter // 2, "records are imported")
    if acknowledges_first:
        work.release()

    new = Consumer(queue, "new", ["/usr/bin/python3", EXAMPLES + "/python/consumer.py", queue])
    atexit.register(stop, new)
    messages.publish_some_twice(messages.all[:quarter * 3])
    wait_until(lambda: done() == quarter * 3, "both", 300)
    if not deduplicates:
        # the old one returns duplicates, and would go on while the new one is held
        wait_until(lambda: queues()[queue] == 0, "an empty queue")
    work.hold()
    messages.publish(messages.all[quarter * 3:-1])
    if acknowledges_first:
        # more of them than it processes at once
        wait_until(lambda: int(page.run("5, unfinished")) > 10, "acknowledged messages")
        refusal = page.start("5")
        work.release()
        equal(refusal.wait(), 0, "step 5")
        wait_until(lambda: page.run("5, unfinished") == "0\n", "the old consumer to finish")
        old.kill()
    else:
        wait_until(lambda: waits(old.application(), "advisory"), "a commit of the old consumer")
        old.kill()
        work.release()
    wait_until(lambda: done() >= MANY - 1, "the new consumer")
    page.run("6")

    messages.publish(messages.all)
    wait_until(lambda: work.done(MANY - 1), "the last message")
    equal(work.effects(), (MANY, MANY), f"{queue}: every message was processed once")
    new.kill()
    work.end()

# The old consumers create their own tables.
database.execute("GRANT CREATE ON DATABASE postgres TO app; GRANT CREATE ON SCHEMA public TO app")
move("table.v1", "A plain inbox table")
move("wolverine.v1", "Wolverine", acknowledges_first=True)
move("cap.v1", "CAP", acknowledges_first=True, deduplicates=False)
finish()
