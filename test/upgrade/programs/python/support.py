"""What the programs share. Like them, it uses only what the last release's manual shows."""
import time
import uuid
from contextlib import contextmanager

import psycopg

PATIENCE = 120


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


def ignore(_tx, _message):
    pass


class World:
    """A new consumer whose letters wait for a replay, and a table of the same name for its work."""

    def __init__(self, admin):
        self.name = f"p{uuid.uuid4().hex}"
        self.admin = admin
        self.calls = []
        self.insert = f"INSERT INTO {self.name} VALUES (%s)"
        self.sql("CREATE TABLE $name (id text UNIQUE DEFERRABLE INITIALLY DEFERRED)")
        self.sql("SELECT idem_register('$name'), idem_set_schedule('$name', '1 hour', '1 hour')")

    def sql(self, query, *values):
        cursor = self.admin.execute(query.replace("$name", self.name), values or None)
        return cursor.fetchall() if cursor.description is not None else None

    def work(self, tx, message):
        tx.execute(self.insert, [message.id])

    def done(self):
        return sorted(name for [name] in self.sql("SELECT id FROM $name"))

    def letters(self, column="state"):
        return dict(self.sql(
            f"SELECT message_id::text, {column} FROM idem_attention WHERE consumer = '$name'"))

    def sessions(self):
        """Counts those whose application_name is the consumer's name."""
        return len(self.sql("SELECT pid FROM pg_stat_activity WHERE application_name = '$name'"))

    @contextmanager
    def observe(self, call):
        yield
        self.calls.append(call)

    def errors(self):
        return {call.messages[0].id: call.results[0].error for call in self.calls}

    @contextmanager
    def claiming(self, message_id):
        with psycopg.connect() as other, other.transaction(force_rollback=True):
            other.execute("SELECT idem_claim(%s::text, %s)", [message_id, self.name])
            yield
