"""Runs pg_repack on the tables of records and state while they are written."""
import multiprocessing
import os
import subprocess

from others import RECORD_TABLES, Maintenance, Observer

# Once pg_repack has copied a table, give the clients time to change it, and
# report whether pg_repack's trigger logged a change.
SETUP = """
    CREATE FUNCTION await_changes() RETURNS event_trigger LANGUAGE plpgsql AS $$
    DECLARE
        log regclass := nullif(current_setting('storm.repack_log', true), '');
        changed boolean;
    BEGIN
        IF log IS NULL THEN RETURN; END IF;
        SET storm.repack_log = '';
        FOR i IN 1..60 LOOP
            EXECUTE format('SELECT EXISTS (TABLE %s)', log) INTO changed;
            IF changed THEN RAISE INFO 'changes were logged'; RETURN; END IF;
            PERFORM pg_sleep(0.05);
        END LOOP;
    END $$;
    CREATE EVENT TRIGGER await_changes ON ddl_command_start WHEN TAG IN ('CREATE INDEX')
        EXECUTE FUNCTION await_changes()"""

# An interrupted pg_repack leaves its trigger behind.  It skips invalid indexes,
# which would then point into the old heap.
LEFTOVERS = """
    SELECT format('DROP TRIGGER repack_trigger ON %s', tgrelid::regclass)
    FROM pg_trigger WHERE tgname = 'repack_trigger'
    UNION ALL
    SELECT format('DROP INDEX %s', indexrelid::regclass)
    FROM pg_index WHERE NOT indisvalid AND indrelid::regclass::text LIKE 'idem%'"""
RESET = "DROP EXTENSION IF EXISTS pg_repack CASCADE; CREATE EXTENSION pg_repack"
TABLES = [*RECORD_TABLES, "idem_ring"]
UNDER_LOAD = "pg_repack: done with concurrent changes of "

# How often that has happened, in any process.  The tables take turns.
successes = multiprocessing.RawValue("i", 0)


class Repacker(Maintenance):
    """Alternates pg_repack with other maintenance, since it forbids concurrent DDL."""

    def turn(self) -> None:
        if successes.value >= len(TABLES) and self.random.random() < 0.8:
            super().turn()
        elif self.clean_up():
            self.repack()

    def clean_up(self) -> bool:
        rows = self.attempt("maintenance", f"RESET statement_timeout; {LEFTOVERS}")
        return rows is not None and all(
            self.attempt("maintenance", f"SET LOCAL lock_timeout = '5s'; {sql}") is not None
            for (sql,) in [*rows, (RESET,)])

    def repack(self) -> None:
        table = TABLES[successes.value % len(TABLES)]
        rows = self.attempt("maintenance", "SELECT %s::regclass::oid", (table,))
        if not rows:
            return
        ((oid,),) = rows
        result = subprocess.run(
            ["pg_repack", "--no-kill-backend", "--wait-timeout=10", "--echo", "--no-order",
             "--table", table, self.database],
            env={**os.environ, "PGOPTIONS": f"-c storm.repack_log=repack.log_{oid}"},
            capture_output=True, text=True, check=False)
        # The exit status is also zero if it gave up waiting for a lock.
        if result.returncode != 0 or "repack.repack_swap" not in result.stderr:
            self.count("pg_repack: interrupted")
        elif "changes were logged" in result.stderr:
            self.count(UNDER_LOAD + table)
            successes.value += 1
        else:
            self.count("pg_repack: done without concurrent changes")


class RepackObserver(Observer):
    """pg_repack is not MVCC-safe: a snapshot taken before the table is locked can miss rows."""

    isolation = "READ COMMITTED"
