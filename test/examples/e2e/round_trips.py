"""Claim, work and commit sent at once, in every driver: examples/round-trip.
This is the broker: it hands out messages, and reads what it is told."""
import os
import signal
import subprocess

from psycopg.pq import DiagnosticField, ExecStatus

from lib import EXAMPLES, SANDBOX, connect, equal, finish, ok, register, wait_until
from message_table import MESSAGES, PROCESSED, failing_work

HERE = EXAMPLES + "/round-trip/"
PROGRAMS = {
    "libpq": [SANDBOX + "/libpq"],
    "psycopg": ["/usr/bin/python3", HERE + "with_psycopg.py"],
    "asyncpg": ["/usr/bin/python3", HERE + "with_asyncpg.py"],
    "node-postgres": ["node", HERE + "node_postgres.js"],
    "postgres.js": ["node", HERE + "postgres_js.js"],
    "pgx": [SANDBOX + "/pgx"],
    "tokio-postgres": [SANDBOX + "/rust/debug/tokio_postgres"],
    "JDBC": ["java", "-Xshare:auto", "-XX:TieredStopAtLevel=1", "Jdbc"],
    "Npgsql": ["dotnet", SANDBOX + "/dotnet/WithNpgsql/WithNpgsql.dll"],
}
NEEDS = {"Npgsql": ".NET SDK 10", "tokio-postgres": "cargo with librust-tokio-postgres-dev"}
SERVER = os.environ["PGPORT"]
WIRE = os.environ["WIRE_PORT"]

register("orders", "prefetched")
database = connect()
database.execute(
    """CREATE TABLE failing (at text);
       -- What happens to the work, and to the commit: it waits as long as the
       -- test holds the lock, and fails if the test has said so.
       CREATE FUNCTION wait_and_fail() RETURNS trigger LANGUAGE plpgsql AS $$
       BEGIN
           PERFORM pg_advisory_xact_lock_shared(22);
           IF EXISTS (SELECT FROM failing WHERE at = TG_NAME) THEN
               RAISE 'the % fails', TG_NAME;
           END IF;
           RETURN NEW;
       END $$;
       CREATE TRIGGER work BEFORE INSERT ON reservation
           FOR EACH ROW EXECUTE FUNCTION wait_and_fail();
       CREATE CONSTRAINT TRIGGER commit AFTER INSERT ON reservation
           DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_and_fail()""")


class Program:
    """Started again if it has ended, as a supervisor does."""

    def __init__(self, name, port):
        self.name = name
        self.environment = dict(
            os.environ, PGHOST="127.0.0.1", PGPORT=port,
            JDBC_URL=f"jdbc:postgresql://127.0.0.1:{port}/postgres?user=postgres",
            DATABASE_URL=f"postgres://postgres@127.0.0.1:{port}/postgres",
            NPGSQL=f"Host=127.0.0.1;Port={port};Username=postgres;Database=postgres")
        self.process = None

    def deliver(self, order, title="Dune", message_id=None):
        if self.process is None:
            with open(f"{SANDBOX}/round_trips.log", "a", encoding="utf-8") as log:
                self.process = subprocess.Popen(
                    PROGRAMS[self.name], env=self.environment, text=True, bufsize=1,
                    stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        self.process.stdin.write(f"{self.name}/{message_id or order} {order} {title}\n")

    def answer(self):
        """What the broker is told.  If the program ends instead, the broker
        delivers again, too."""
        answer, _, message = self.process.stdout.readline().partition(" ")
        if not message:
            self.end()
            return "ended"
        return answer

    def ask(self, *message):
        self.deliver(*message)
        return self.answer()

    def end(self):
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None


def wire():
    process = subprocess.Popen([SANDBOX + "/wire", WIRE, SERVER, "0"], stdout=subprocess.PIPE)
    process.stdout.readline()
    return process


def done(order):
    return database.execute(
        "SELECT count(*) FROM reservation WHERE consumer = 'orders' AND order_id = %s",
        (order,)).fetchone()[0]


def hold():
    database.execute("SELECT pg_advisory_lock(22)")


def release():
    database.execute("SELECT pg_advisory_unlock(22)")


def wait_for_work():
    wait_until(lambda: database.execute(
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'").fetchone()[0],
        "a handler at work")


def play(name, order):
    """order: the first of a hundred numbers for this program's messages"""
    network = wire()
    far, near = Program(name, WIRE), Program(name, SERVER)
    try:
        equal((far.ask(order), far.ask(order), near.ask(order), done(order)),
              ("ack", "ack", "ack", 1), f"{name}: duplicates are acknowledged, and done once")
        equal((near.ask(order, "Emma"), done(order)), ("dead", 1),
              f"{name}: other content under the same id is a dead letter")

        # drivers that prepare statements do so after some uses
        told = {far.ask(order + i // 2) for i in range(2, 32)}
        equal((told, {done(order + i) for i in range(1, 16)}), ({"ack"}, {1}),
              f"{name}: many of them")
        order += 16
        os.read(network.stdout.fileno(), 1000)
        equal((far.ask(order), os.read(network.stdout.fileno(), 1000)), ("ack", b"."),
              f"{name}: one round trip")

        for at in ("work", "commit"):
            order += 1
            database.execute("INSERT INTO failing VALUES (%s)", (at,))
            told, left = near.ask(order), done(order)
            database.execute("TRUNCATE failing")
            ok(told == "requeue" or (name, at, told) == ("psycopg", "commit", "ended"),
               f"{name}: the {at} fails", told)
            equal((left, near.ask(order), done(order)), (0, "ack", 1),
                  f"{name}: which is done when redelivered")

        order += 1
        hold()
        far.deliver(order)
        wait_for_work()
        busy = near.ask(order)
        release()
        equal((busy, far.answer(), near.ask(order), done(order)), ("requeue", "ack", "ack", 1),
              f"{name}: of two copies at once, one works and the other comes again")

        order += 1
        network.send_signal(signal.SIGUSR1)  # no answers from here on
        while b"!" not in os.read(network.stdout.fileno(), 1000):
            pass
        far.deliver(order)
        wait_until(lambda: done(order), "the commit")
        network.kill()
        equal((far.answer(), near.ask(order), done(order)), ("ended", "ack", 1),
              f"{name}: the connection is cut after the commit, before its answer")

        order += 1
        network.wait()
        network = wire()
        hold()
        far.deliver(order)
        wait_for_work()
        network.kill()
        lost = far.answer(), near.ask(order)
        release()
        wait_until(lambda: done(order), "the commit of a lost session")
        equal((lost, near.ask(order), done(order)), (("ended", "requeue"), "ack", 1),
              f"{name}: the connection is cut during the work, which goes on")

        order += 1
        hold()
        near.deliver(order)
        wait_for_work()
        database.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'advisory'")
        told = near.answer()
        release()
        near.end()
        ok(told in ("ended", "requeue"), f"{name}: the session is ended during the work", told)
        equal((near.ask(order), done(order)), ("ack", 1), f"{name}: which is done when redelivered")
    finally:
        far.end()
        near.end()
        network.kill()
        network.wait()


def play_bad_messages(name):
    """The rows that a line of three words can express. The broker limits deliveries."""
    program = Program(name, SERVER)
    with failing_work(database):
        for message in MESSAGES:
            words = (str(message.data["order_id"]), message.data["title"],
                     (message.id or b"").decode(errors="surrogateescape"))
            if message.malformed or not all(word and word.isprintable() for word in words):
                continue
            expected = {"always-fails": ["requeue"] * 2, "fails-once": ["requeue", "ack"]}.get(
                words[1], ["ack" if message.fate == PROCESSED else "dead"])
            if (name, words[1]) == ("psycopg", "commit-fails"):
                expected = ["ended"]  # its pipeline does not survive a failed commit
            before = done(message.order)
            equal(([program.ask(*words) for _ in expected], done(message.order) - before),
                  (expected, int(message.fate == PROCESSED)), f"{name}: {message.name}")
    program.end()


def send_prefetched(messages, copies):
    """A pipeline of a transaction for each message; returns what could not be done."""
    session = connect()
    pipeline = session.pgconn
    pipeline.enter_pipeline_mode()
    for message in messages:
        pipeline.send_query_params(b"SELECT idem_claim_strict($1::text, 'prefetched')", [b"%d" % message])
        pipeline.send_query_params(b"INSERT INTO reservation VALUES ('prefetched', $1::int, 'Dune', 100 / $2::int)",
                                   [b"%d" % message, b"%d" % copies(message)])
        pipeline.send_query_params(b"SELECT idem_complete()", [])
        pipeline.pipeline_sync()
    failed = {}
    for message in messages:
        while (result := pipeline.get_result()) is None or result.status != ExecStatus.PIPELINE_SYNC:
            if result and result.status == ExecStatus.FATAL_ERROR:
                failed[message] = result.error_field(DiagnosticField.SQLSTATE).decode()
    session.close()
    return failed


def play_prefetched():
    hundred = range(100)
    equal(send_prefetched(hundred, lambda message: message - 42), {42: "22012"},
          "a hundred transactions in a pipeline: one fails")
    equal(send_prefetched(hundred, lambda _: 1), {message: "ID001" for message in hundred if message != 42},
          "... and only that one is done when all are redelivered")
    equal(database.execute("SELECT count(*), count(DISTINCT order_id) FROM reservation"
                           " WHERE consumer = 'prefetched'").fetchone(), (100, 100), "... so each is done once")


for number, program in enumerate(PROGRAMS):
    if program in NEEDS and not os.path.exists(PROGRAMS[program][-1]):
        print(f"# {program}: skipped, there is no {NEEDS[program]}")
        continue
    signal.alarm(120)  # an answer may never come
    play(program, 100 * number + 1)
    play_bad_messages(program)
database.execute("DROP FUNCTION wait_and_fail CASCADE; DROP TABLE failing")
play_prefetched()
finish()
