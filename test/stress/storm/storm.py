"""A storm: many sessions claim while everything else happens to their server.

    storm.py SANDBOX CONF SECONDS SEED

Goes in rounds, each with databases of its own, so that what is wrong is known
in minutes.  Prints TAP and figures.
"""
import multiprocessing
import os
import shutil
import sys
import time
from collections import Counter
from pathlib import Path

import check
import others
import planted
import repack
import retries
import sending
from client import CONSUMERS, Client
from history import Writer, lines
from replicas import Replicas, Standby
from server import TIMEOUT, Killer, Server
from session import Session

DATABASES = 4
CLIENTS = 9         # in each
ROUND = 120         # seconds
EXTRA_ROUNDS = 5    # at most, until everything in REQUIRED has happened
HAS_REPACK = shutil.which("pg_repack", path=os.path.dirname(shutil.which("pg_ctl") or "")) is not None
REQUIRED = (
    "step: packed", "step: merged", "step: expired", "step: vacuumed",
    "records packed by idem_pack()", "idem_check() done", "killed", "terminated", "restarted",
    "claim claimed", "claim duplicate", "unfinished claims refused",
    "complete True", "takeover True", "abandon True",
    "forget True", "snapshots compared", "COMMIT PREPARED done",
    "maintenance: REINDEX TABLE CONCURRENTLY done", "maintenance: VACUUM FULL done",
    "letters stored", "letters replayed", "retries processed", "copies processed",
    "keyed messages sent", "publishes refused", "keyed messages held behind a failure",
    "standby_restarted", "standby: records compared", "subscriber: records compared",
    "decoded: INSERT", "decoded: UPDATE", "decoded: DELETE", "decoded: records compared",
    "decoded: packed records forgotten", "decoded: packed records renewed",
    *[repack.UNDER_LOAD + table for table in repack.TABLES if HAS_REPACK])
SETUP = """
    CREATE EXTENSION idem_inbox;
    CREATE EXTENSION amcheck;
    CREATE TABLE effect (txn text, op int, verb text, consumer text, message_id text, attempt int)"""
WAITS = """SELECT pid, application_name, wait_event, pg_blocking_pids(pid), query
           FROM pg_stat_activity WHERE datname LIKE 'storm%' AND state <> 'idle'"""
PROCEDURES = (Path(__file__).parent / "../../support/maintain.sql").read_text(encoding="utf-8")


def guarded(work):
    """A process of the storm that fails is a finding, too."""
    try:
        work()
    except BaseException:
        import traceback
        traceback.print_exc()
        os._exit(1)


class Round:
    def __init__(self, server, standby, subscriber, number, seconds, seed):
        self.standby = standby
        self.server, self.seed = server, f"{seed} {number}"
        self.directory = f"{server.directory}/round{number}"
        os.mkdir(self.directory)
        self.databases = [f"storm{number}_{i}" for i in range(DATABASES)]
        self.findings = []
        for database in self.databases:
            server.execute("CREATE DATABASE " + database)
            server.execute(SETUP, database)
            server.execute(PROCEDURES, database)
            # Renewals and expiry come round at intervals that follow this retention.
            server.execute("SELECT idem_inbox_private._idem_store_retention('1 min')", database)
            for consumer in CONSUMERS:
                server.execute("SELECT idem_register(%s, retention => '10 years', renew => %s)",
                               database, (consumer, consumer != "pay"))
            server.execute("SELECT idem_register(%s, retention => '2 hours')", database,
                           (others.BRIEF,))
        for database in self.databases[1:]:
            server.execute(retries.SETUP, database)
        self.outbox = f"storm{number}_outbox"
        server.execute("CREATE DATABASE " + self.outbox)
        server.execute(sending.SETUP, self.outbox)
        server.execute(repack.SETUP, self.databases[0])
        self.replicas = Replicas(standby, subscriber, self.databases[0], SETUP)
        self.blow(seconds)
        self.settle()

    def blow(self, seconds):
        started = time.monotonic()
        context = multiprocessing.get_context("fork")
        over = context.RawValue("b", 0)
        # The finishers stop last, because pg_repack may be waiting for a prepared transaction.
        rest_ended = context.RawValue("b", 0)
        finishers = [others.Finisher(self.directory, database, 1, self.seed, rest_ended)
                     for database in self.databases]
        workers = []
        for database in self.databases:
            workers += [Client(self.directory, database, i, self.seed, started, over,
                               repacked=database == self.databases[0], forgets=True)
                        for i in range(CLIENTS)]
            kinds = (others.Observer, others.Maintenance)
            if HAS_REPACK and database == self.databases[0]:
                kinds = (repack.RepackObserver, repack.Repacker)
            workers += [kind(self.directory, database, 1, self.seed, over)
                        for kind in (others.Packer, *kinds)]
        workers += [retries.Retrier(self.directory, database, i, self.seed, over)
                    for database in self.databases[1:] for i in range(2)]
        workers += [kind(self.directory, self.outbox, i, self.seed, over)
                    for kind in (sending.Request, sending.Relay) for i in range(2)]
        workers += finishers
        self.killer = Killer(self.server, self.standby, self.seed, seconds)
        processes = [context.Process(target=guarded, args=(w.work,), daemon=True) for w in workers]
        for process in processes:
            process.start()
        self.killer.work()
        # On a slow machine pg_repack needs longer than the time between crashes.
        deadline = time.monotonic() + ROUND
        while HAS_REPACK and repack.successes.value < len(repack.TABLES) and \
                time.monotonic() < deadline:
            time.sleep(0.1)
        over.value = 1
        for worker, process in zip(workers, processes):
            rest_ended.value = worker in finishers
            process.join(TIMEOUT)
            if process.is_alive():
                print(f"# {worker.name} hangs: {self.server.execute(WAITS)}", flush=True)
            if process.exitcode != 0:
                process.kill()
                self.findings.append(f"{worker.name} ended with {process.exitcode}")

    def settle(self):
        """All is over: what is there now?"""
        server = self.server
        server.wait_until(server.is_up, "the server does not come back")
        server.wait_until(lambda: server.execute(
            """SELECT count(*) FROM pg_stat_activity
               WHERE datname LIKE 'storm%' AND backend_type = 'client backend'""") == [(0,)],
            "sessions that do not end")
        ends = [End(database, self.directory) for database in self.databases]
        for end in ends:
            end.finish_prepared()
        self.replicas.compare()
        for end in ends:
            end.work()
            self.findings += end.findings
        self.replicas.compare()
        self.replicas.close()
        self.misordered = sending.Relay(self.directory, self.outbox, "end", self.seed,
                                        multiprocessing.RawValue("b", 0)).drain()

    def forget(self):
        for database in (*self.databases, self.outbox):
            self.server.execute(f"DROP DATABASE {database} WITH (FORCE)")
        shutil.rmtree(self.directory)


class End:
    """A database after the storm."""

    def __init__(self, database, directory):
        self.database, self.directory = database, directory
        self.history = Writer(directory, database, "end")
        self.session = Session(database, "end", multiprocessing.RawValue("b", 0))
        self.session.connect()
        self.findings = []

    def rows(self, sql, arguments=None):
        return self.session.run(sql, arguments)

    def expect_none(self, what, sql):
        rows = self.rows(sql)
        if rows:
            self.findings.append(f"{self.database}: {what}: {len(rows)}, such as {rows[:3]}")

    def work(self):
        self.expect_none("still prepared",
                         "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")
        for row in self.rows("SELECT txn, op, verb, consumer, message_id, attempt FROM effect"):
            self.history.write("R", *row)
        self.look()
        self.claim_all(1)
        self.pass_a_year()
        self.look()
        self.expect_none("records past their retention",
                         f"SELECT message_id FROM idem_inbox WHERE consumer = '{others.BRIEF}'")
        self.expect_none("finished records that are not packed",
                         "SELECT * FROM idem_record WHERE isfinite(completed_at)"
                         " AND lease_until IS DISTINCT FROM 'infinity'")
        self.claim_all(2)
        self.session.close()

    def finish_prepared(self):
        for i, (gid,) in enumerate(self.rows(
                "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")):
            others.finish(self.session, self.history, gid, i % 2 == 0)

    def look(self):
        self.rows("SET enable_indexscan = off; SET enable_bitmapscan = off;"
                  "SET enable_indexonlyscan = off")
        self.expect_none("problems that idem_check() reports", "SELECT * FROM idem_check()")
        self.expect_none("two records of a message", """
            SELECT consumer, message_id::text, count(*) FROM idem_inbox
            GROUP BY 1, 2 HAVING count(*) > 1""")
        self.expect_none("work and record that disagree", others.Observer.look)
        if self.rows("SELECT to_regclass('retried')") != [(None,)]:
            self.expect_none("a failed message that is lost or doubled", retries.DISAGREEMENTS)
        self.rows("RESET enable_indexscan; RESET enable_bitmapscan; RESET enable_indexonlyscan")
        self.rows("""SELECT bt_index_check(indexrelid, true)
                     FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
                     WHERE indrelid::regclass::text LIKE 'idem%' AND indisvalid AND relam = 403""")

    def claim_all(self, number):
        """What a claim of every message says that anybody has ever tried; rolled back."""
        keys = {}
        for line in lines(self.directory, self.database):
            if line[0] == "T":
                for op in line[3]:
                    if op[2] is not None:
                        keys.setdefault(op[1], set()).add(op[2])
        self.rows("BEGIN")
        for consumer, messages in sorted(keys.items()):
            for message, answer in self.rows("SELECT * FROM idem_claim_many(%s, %s)",
                                             (sorted(messages), consumer)):
                self.history.write("F", number, consumer, message, answer)
        self.rows("ROLLBACK")

    def pass_a_year(self):
        self.rows("SELECT idem_pack(); SELECT idem_age('1 year')")
        # The lock keeps a step from giving way to the worker or to autovacuum.
        for _ in range(10000):
            (done,), = self.rows("LOCK idem_ring IN SHARE UPDATE EXCLUSIVE MODE;"
                                 "SELECT idem_maintain()")
            if done in ("nothing", "waiting"):
                return
        raise TimeoutError(f"maintenance does not end: {done}")


def main():
    sandbox, conf, seconds, seed = sys.argv[1:]
    seconds = int(seconds)
    print(f"# STORM_SECONDS={seconds} STORM_SEED={seed}, {DATABASES} databases, "
          f"{DATABASES * CLIENTS} sessions that claim", flush=True)
    # The TAP harness sets this, and it would override the standby's name.
    os.environ.pop("PGAPPNAME", None)
    server = Server(sandbox, conf)
    os.environ.update(PGHOST=server.directory, PGUSER="postgres",
                      PGOPTIONS="-c client_min_messages=error")
    server.execute(f"""CREATE TABLESPACE storm_space LOCATION '{server.directory}/space'""")
    server.execute("CREATE ROLE storm_owner SUPERUSER; CREATE ROLE storm_heir SUPERUSER")
    standby, subscriber = Standby(sandbox, conf, server), Server(sandbox, conf, "subscriber")
    if not HAS_REPACK:
        print("pg_repack is not installed; the storm runs without it", file=sys.stderr)
    findings, figures = Counter(), Counter()
    examples = {"a planted fault that is not seen": planted.missed()}
    findings["a planted fault that is not seen"] = len(examples["a planted fault that is not seen"])
    begun, number, extra = time.monotonic(), 0, 0
    while True:
        left = begun + seconds - time.monotonic()
        if left <= 5 and number > 0:
            if all(figures[what] for what in REQUIRED) or findings.total() or extra == EXTRA_ROUNDS:
                break
            extra += 1
            left = 30 * extra
        number += 1
        one = Round(server, standby, subscriber, number, min(ROUND, max(left, 5)), seed)
        found, counted = check.check(one.directory)
        found["anything left behind or broken"] = one.findings
        found["an ordering key out of order"] = one.misordered
        found["a replica that differs from the primary"] = one.replicas.findings
        counted.update(one.killer.done)
        counted.update(one.replicas.figures)
        figures += counted
        bad = {kind: texts for kind, texts in found.items() if texts}
        for kind, texts in found.items():
            findings[kind] += len(texts)
            examples.setdefault(kind, []).extend(texts[:3])
        commits = counted["transactions committed"] + counted["COMMIT PREPARED done"]
        print(f"# round {number}: {commits} commits, {counted['step: merged']} merges, "
              + (", ".join(f"{len(t)} x {k}" for k, t in bad.items()) or "nothing found"), flush=True)
        for texts in bad.values():
            print("#   ", texts[0].strip().replace("\n", "\n#"), flush=True)
        if not bad:
            one.forget()
    servers = (subscriber, server, standby)
    for each in servers:
        each.stop("fast")
    report(servers, figures, findings, examples)


def report(servers, figures, findings, examples):
    for what, count in sorted(figures.items()):
        print(f"# {count:9d} {what}")
    broken = []
    for server in servers:
        with open(server.log, errors="replace") as log:
            broken += [line for line in log if "PANIC" in line or "TRAP" in line or "signal 11" in line]
    findings["a crash of the server's own"] = len(broken)
    examples["a crash of the server's own"] = broken
    # What has not happened proves nothing.
    for what in REQUIRED:
        findings["a storm without: " + what] = int(not figures[what])
    for kind, count in findings.items():
        print(f"{'not ok' if count else 'ok'} - never {kind}" + (f" ({count} times)" if count else ""))
        for text in examples.get(kind, ())[:3]:
            print("#   ", text.strip().replace("\n", "\n#"))
    failed = sum(count > 0 for count in findings.values())
    print(f"{len(findings) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
