"""The others in a storm: they pack, finish what is prepared, maintain and look on."""
import random
import time

import psycopg2

from history import Writer
from session import Session, now, sqlstate

RECORD_TABLES = ["idem_record", "idem_history_block", "idem_history_filter", "idem_history_segment"]
KEYS = {table: table + "_pkey" for table in RECORD_TABLES +
        ["idem_consumer", "idem_ring", "idem_quarantine", "idem_letter"]}
TABLES = [*KEYS, "idem_resolution"]

# The only consumer whose records expire.  They share segments with all others.
BRIEF = "brief"
# The consumer of retries.py.
RETRIED = "retried"


class Other:
    setup = ()

    def __init__(self, directory, database, number, seed, over):
        self.name = f"{type(self).__name__.lower()}{number}"
        self.random = random.Random(f"{seed} {database} {self.name}")
        self.history = Writer(directory, database, self.name)
        self.session = Session(database, self.name, over, self.setup)
        self.run = self.session.run
        self.database = database
        self.figures = {}

    def work(self):
        while not self.session.over():
            if self.session.ready():
                self.turn()
        for what, count in sorted(self.figures.items()):
            self.history.write("N", what, count)
        self.session.close()

    def count(self, what, times=1):
        self.figures[what] = self.figures.get(what, 0) + times

    def attempt(self, verb, sql, arguments=None):
        """The rows, or None if it was refused."""
        try:
            return self.run(sql, arguments) or []
        except psycopg2.Error as error:
            self.history.write("X", sqlstate(error), verb, " ".join(str(error).split()))
            return None

    def pause(self, seconds):
        time.sleep(self.random.random() * seconds)


class Packer(Other):
    """Packs, moves the inbox's clock, and takes the steps that are then due."""
    setup = ("SET lock_timeout = '1s'",)
    turns, batch = 0, None

    def turn(self):
        # A step packs by itself once there are enough rows of some age.
        by_step = self.random.random() < 0.1
        self.deliver(600 if by_step else 5)
        self.steps()
        if not by_step:
            rows = self.attempt("idem_pack", "SELECT idem_pack()")
            self.count("records packed by idem_pack()", rows[0][0] if rows else 0)
        self.attempt("age", "CALL test.advance_clock(%s)", ("1 hour" if by_step else "10 min",))
        self.steps()
        self.pause(0.1)

    def deliver(self, count):
        """The last batch again, which is well within its retention, and a new one."""
        claim = """SELECT message_id FROM (SELECT *, idem_complete() FROM idem_claim_many(%s, %s) OFFSET 0) c
                   WHERE outcome <> %s"""
        if self.batch:
            for (message,) in self.attempt("claim", claim, (self.batch, BRIEF, "duplicate")) or ():
                self.history.write("O", f"{BRIEF} {message}", "gone within its retention")
        self.turns += 1
        self.batch = [f"{self.turns}-{i}" for i in range(count)]
        rows = self.attempt("claim", claim, (self.batch, BRIEF, "claimed"))
        for (message,) in rows or ():
            self.history.write("O", f"{BRIEF} {message}", "known before its first delivery")
        if rows is None:
            self.batch = None

    def steps(self):
        while rows := self.attempt("idem_maintain", "SELECT idem_maintain()"):
            (done,), = rows
            self.count("step: " + done)
            if done in ("nothing", "waiting") or self.session.over():
                break


class Finisher(Other):
    """Commits and rolls back what others have prepared."""

    def turn(self):
        rows = self.attempt("prepared", """SELECT gid FROM pg_prepared_xacts
                                           WHERE database = current_database()""")
        for (gid,) in rows or ():
            if self.random.random() < 0.5:
                finish(self.session, self.history, gid, self.random.random() < 0.7)
        self.pause(0.05)


def finish(session, history, gid, commit):
    """COMMIT or ROLLBACK PREPARED, and what became of it."""
    verb = "COMMIT" if commit else "ROLLBACK"
    start, how, state = now(), "done", None
    try:
        session.run(f"{verb} PREPARED %s", (gid,))
    except psycopg2.Error as error:
        how, state = "unknown" if session.lost() else "refused", sqlstate(error)
    history.write("P", gid.split(".", 1)[1], start, now(), verb, how, state)


class Observer(Other):
    """Compares the inbox with the work that was done, under one snapshot.

    The snapshot is older than the look, as a dump's is that had to wait.
    """
    setup = ("SET lock_timeout = '2s'",)
    isolation = "REPEATABLE READ"
    look = f"""
        SELECT consumer, message_id, sum(work), sum(record)
        FROM (SELECT consumer, message_id,
                     CASE verb WHEN 'claim' THEN 1 WHEN 'begin' THEN 1 WHEN 'abandon' THEN -1
                     WHEN 'forget' THEN -1 ELSE 0 END AS work, 0 AS record
              FROM effect
              UNION ALL
              SELECT consumer, message_id::text, 0, 1 FROM idem_inbox
              WHERE state <> 'abandoned' AND consumer NOT IN ('{BRIEF}', '{RETRIED}')) AS every
        GROUP BY 1, 2 HAVING sum(work) <> sum(record)"""

    def turn(self):
        self.attempt("begin", "BEGIN ISOLATION LEVEL " + self.isolation)
        self.attempt("snapshot", "SELECT pg_current_snapshot()")
        self.pause(0.8)
        rows = self.attempt("look", self.look)
        if rows is not None:
            self.count("snapshots compared")
        for consumer, message, work, record in rows or ():
            self.history.write("O", f"{consumer} {message}",
                               f"{work} in force by its work, {record} records")
        if not self.session.lost():
            self.attempt("rollback", "ROLLBACK")
        problems = self.attempt("idem_check", "SELECT * FROM idem_check()")
        if problems is not None:
            self.count("idem_check() done")
        for problem in problems or ():
            self.history.write("O", "idem_check()", str(problem))
        self.pause(1)


class Maintenance(Other):
    """Other people's maintenance of the extension's relations, some of it cancelled."""
    setup = ("SET lock_timeout = '300ms'",)

    def turn(self):
        table = self.random.choice(["idem_record"] * 4 + RECORD_TABLES + TABLES)
        what, sql = self.random.choice(self.commands(table))
        if sql is None:
            return
        # those that take no strong lock may wait long, or be cancelled half-way
        patience = 4000
        if "CONCURRENTLY" in sql and self.random.random() < 0.5:
            patience = self.random.randint(5, 500)
        self.attempt("set", f"SET statement_timeout = {patience}")
        if self.session.lost():
            return
        done = self.attempt("maintenance", sql)
        self.count(f"maintenance: {what} {'done' if done is not None else 'refused'}")
        self.pause(0.1)

    def commands(self, table):
        reindex = ("REINDEX TABLE CONCURRENTLY", f"REINDEX TABLE CONCURRENTLY {table}")
        space = self.random.choice(("pg_default", "storm_space"))
        commands = [
            reindex, reindex, reindex,
            ("DROP INDEX of a left-over", self.left_over()),
            ("REINDEX TABLE", f"REINDEX TABLE {table}"),
            ("VACUUM FULL", f"VACUUM FULL {table}"),
            ("VACUUM", f"VACUUM {table}"),
            ("ANALYZE", f"ANALYZE {table}"),
            ("SET LOGGED", f"ALTER TABLE {table} SET LOGGED"),
            ("SET TABLESPACE", f"ALTER TABLE {table} SET TABLESPACE {space}"),
            ("OWNER TO", f"ALTER TABLE {table} OWNER TO "
             + self.random.choice(("storm_owner", "storm_heir"))),
            ("TRUNCATE", "TRUNCATE idem_resolution")]
        if table in KEYS:
            commands += [
                ("CLUSTER", f"CLUSTER {table} USING {KEYS[table]}"),
                ("SET TABLESPACE of an index",
                 f"ALTER INDEX {KEYS[table]} SET TABLESPACE {space}")]
        if table == "idem_record":
            commands += [
                ("CREATE UNIQUE INDEX", "CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS "
                 f"{table}_own ON {table} (message_id, consumer_id)"),
                ("DROP INDEX", f"DROP INDEX CONCURRENTLY IF EXISTS {table}_own")]
        return commands

    def left_over(self):
        """What a cancelled REINDEX CONCURRENTLY left behind."""
        rows = self.attempt("left over", r"""
            SELECT format('DROP INDEX %s', indexrelid::regclass)
            FROM pg_index JOIN pg_class ON oid = indexrelid
            WHERE relname ~ '_cc(new|old)\d*$' AND relnamespace <> 'pg_toast'::regnamespace
            ORDER BY random() LIMIT 1""")
        return rows[0][0] if rows else None
