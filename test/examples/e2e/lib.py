"""What the end-to-end tests share: results, waiting, processes to kill."""
import os
import random
import signal
import subprocess
import sys
import time

import psycopg

TOP = os.path.abspath(os.path.dirname(__file__) + "/../../..")
EXAMPLES = TOP + "/examples"
SANDBOX = os.environ["SANDBOX"]
MESSAGE_COUNT = int(os.environ.get("MESSAGES") or 1000)
failures = 0
random.seed(os.environ.get("RANDOM_SEED", "1"))
# A part that is ended for taking too long shows where it was, and stops its consumers.
signal.signal(signal.SIGTERM, signal.default_int_handler)


def ok(condition, name, detail=""):
    global failures
    print("ok -" if condition else "not ok -", name, flush=True)
    if not condition:
        failures += 1
        print("#", detail, flush=True)


def equal(got, expected, name):
    ok(got == expected, name, f"got {got!r}, expected {expected!r}")


def finish():
    sys.exit(1 if failures else 0)


def wait_until(condition, what, seconds=120):
    """Polls less often as time passes, to leave the processors to what it waits for."""
    began = time.monotonic()
    while not condition():
        waited = time.monotonic() - began
        if waited > seconds:
            raise TimeoutError(what)
        time.sleep(min(0.02 + waited / 10, 0.25))


def connect(**options):
    return psycopg.connect("", autocommit=True, **options)


def create_database(name, schema="public"):
    """With the examples' tables, and the inbox in that schema, as the production checklist has it."""
    with connect() as server:
        server.execute(f"CREATE DATABASE {name}")
    subprocess.run(
        ["psql", "-qX", "-v", "ON_ERROR_STOP=1", "-d", name, "-c",
         "SET client_min_messages = warning", "-c",
         f"CREATE SCHEMA IF NOT EXISTS {schema}; CREATE EXTENSION idem_inbox SCHEMA {schema}",
         "-c", f"SET search_path = {schema}", "-f", TOP + "/test/support/checklist.sql",
         "-c", "RESET search_path", "-f", EXAMPLES + "/schema.sql"], check=True)


def register(*consumers, **options):
    """The checklist has turned auto_register off.  The options are those of connect()."""
    with connect(**options) as database:
        database.execute("SELECT idem_register(name, owner => 'consumers') FROM unnest(%s::text[]) name",
                         [list(consumers)])


def queues():
    """How many messages each of RabbitMQ's has, delivered ones among them."""
    time.sleep(1)  # for messages that were published without a confirmation
    # Tests poll this, and rabbitmqctl would keep a core busy with starting Erlang.
    program = """lists:foreach(
        fun([{name, {resource, _, _, Name}}, {messages, N}]) -> io:format("~s ~b~n", [Name, N]) end,
        rabbit_amqqueue:info_all(<<"/">>, [name, messages])).\n"""
    *lines, result = subprocess.check_output(
        ["erl_call", "-address", "127.0.0.1:" + os.environ["RABBITMQ_DIST_PORT"], "-R", "-e",
         "-fetch_stdout"], input=program, text=True).splitlines()
    if result != "{ok, ok}":
        raise RuntimeError(f"could not list the queues: {result}")
    return {name: int(n) for name, n in map(str.split, lines)}


def dotnet(program):
    """Where the sandbox has built it; without the SDK, this part of the tests is skipped."""
    path = f"{SANDBOX}/dotnet/{program}"
    if not os.path.exists(path):
        print("# skipped, there is no .NET SDK 10")
        sys.exit()
    return path


def restart_server():
    """As after a crash."""
    subprocess.run(["pg_ctl", "-s", "-w", "-m", "immediate", "-l", SANDBOX + "/server.log",
                    "restart"], check=True)


def drain_inbox(consumers):
    """Waits until these consumers have retried what they stored.  What a killed process
    had taken is due only after its lease, so time is skipped whenever nothing happens."""
    names = [consumer.name for consumer in consumers]
    left, changed_at = None, time.monotonic()

    def is_drained():
        nonlocal left, changed_at
        for consumer in consumers:
            consumer.revive()
        before = left
        [left] = database.execute("SELECT coalesce(sum(received + retrying), 0) FROM idem_backlog"
                                  " WHERE consumer = ANY (%s)", [names]).fetchone()
        if left != before:
            changed_at = time.monotonic()
        elif time.monotonic() > changed_at + 2:
            database.execute("SELECT idem_age('11 min')")
            changed_at = time.monotonic()
        return left == 0

    with connect() as database:
        wait_until(is_drained, "the stored messages", 180)


class Consumer:
    """A program that is started again whenever it has ended.  It logs in as the checklist's role,
    and name is registered as a consumer."""

    def __init__(self, name, slot, command):
        register(name)
        self.name, self.slot, self.command = name, slot, command
        self.started = 0
        self.process = None
        self.start()

    def application(self):
        return f"{self.name} {self.slot}"

    def start(self):
        self.started += 1
        command = [a.format(generation=f"{self.slot}.{self.started}") for a in self.command]
        environment = dict(os.environ, PGUSER="app", PGAPPNAME=self.application())
        if "JDBC_URL" in environment:
            environment["JDBC_URL"] += "&user=app&ApplicationName=" + self.application().replace(" ", "+")
        if "NPGSQL" in environment:
            environment["NPGSQL"] += ";Username=app;Application Name=" + self.application()
        with open(f"{SANDBOX}/{self.name}.{self.slot}.log", "a", encoding="utf-8") as log:
            self.process = subprocess.Popen(
                command, stderr=log, stdout=log, env=environment, start_new_session=True
            )

    def kill(self):
        # the group: amqp-consume with the psql that it has run
        try:
            os.killpg(self.process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self.process.wait()

    def terminate(self):
        """Returns once the process has got SIGTERM."""
        def is_delivered():
            with open(f"/proc/{self.process.pid}/status", encoding="utf-8") as status:
                fields = dict(line.split(":", 1) for line in status)
            return int(fields["ShdPnd"], 16) == 0 or fields["State"].split()[0] == "Z"

        self.process.terminate()
        wait_until(is_delivered, "the delivery of SIGTERM")

    def revive(self):
        if self.process.poll() is not None:
            self.start()


class Killer:
    """Kills consumers with SIGKILL: while their work is going on, while their
    COMMIT is on its way (it succeeds, but the acknowledgement is never sent),
    and at any time.  A trigger makes some of the work, and some of the
    commits, wait until this has seen it."""

    SHARE = 25 / MESSAGE_COUNT
    SETUP = f"""
        CREATE UNLOGGED TABLE IF NOT EXISTS seen (pid int, xact_start timestamptz, kind text);
        DELETE FROM seen;
        CREATE OR REPLACE FUNCTION wait_to_be_seen() RETURNS trigger LANGUAGE plpgsql
        SECURITY DEFINER SET search_path = public AS $$
        BEGIN
            IF random() < (CASE WHEN NEW.consumer IN ('shell', 'csharp', 'dotnet') THEN {min(10 * SHARE, 0.3)} ELSE {SHARE} END) THEN
                -- Gives up after three minutes, in case the test has died.
                FOR i IN 1..3600 LOOP
                    EXIT WHEN EXISTS (SELECT FROM seen WHERE kind = 'stop');
                    EXIT WHEN EXISTS (SELECT FROM seen WHERE pid = pg_backend_pid()
                                      AND xact_start = transaction_timestamp() AND kind = TG_NAME);
                    PERFORM pg_sleep(0.05);
                END LOOP;
            END IF;
            RETURN NEW;
        END $$;
        CREATE OR REPLACE TRIGGER work BEFORE INSERT ON reservation
            FOR EACH ROW EXECUTE FUNCTION wait_to_be_seen();
        DROP TRIGGER IF EXISTS commit ON reservation;
        CREATE CONSTRAINT TRIGGER commit AFTER INSERT ON reservation
            DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_to_be_seen()"""

    @classmethod
    def prepare(cls):
        """Call before starting the consumers, so that no work escapes the triggers."""
        with connect() as database:
            database.execute(cls.SETUP)

    def __init__(self, consumers, most=2):
        self.consumers = {c.application(): c for c in consumers}
        self.most = most
        self.kills = {(c.name, kind): 0 for c in consumers for kind in ("work", "commit")}
        self.database = connect()

    def stop(self):
        self.database.execute("INSERT INTO seen (kind) VALUES ('stop')")
        self.database.execute("DROP TRIGGER work ON reservation; DROP TRIGGER commit ON reservation")

    def step(self):
        for pid, xact_start, application, query in self.database.execute(
            """SELECT pid, xact_start, application_name, query FROM pg_stat_activity
               WHERE wait_event = 'PgSleep'"""
        ).fetchall():
            last_statement = query.rstrip("; \n").rpartition(";")[2]
            kind = "commit" if last_statement.lstrip().upper().startswith("COMMIT") else "work"
            consumer = self.consumers.get(application)
            if consumer and self.kills[consumer.name, kind] < self.most:
                consumer.kill()
                self.kills[consumer.name, kind] += 1
            self.database.execute("INSERT INTO seen VALUES (%s, %s, %s)", (pid, xact_start, kind))

    def missed(self):
        return [key for key, number in self.kills.items() if number == 0]


class Work:
    """What a consumer has done; and its commits, which can be made to wait, so that
    it is killed while its COMMIT succeeds, and never sends the acknowledgement."""

    def __init__(self, consumer):
        self.consumer = consumer
        self.database = connect()
        self.database.execute(
            """CREATE FUNCTION wait_for_release() RETURNS trigger LANGUAGE plpgsql AS $$
               BEGIN PERFORM pg_advisory_xact_lock_shared(24); RETURN NULL; END $$;
               CREATE CONSTRAINT TRIGGER held AFTER INSERT ON reservation
                   DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_for_release()""")

    def one(self, query, *values):
        return self.database.execute(query, (self.consumer, *values)).fetchone()

    def effects(self):
        return self.one(
            "SELECT count(*), count(DISTINCT order_id) FROM reservation WHERE consumer = %s")

    def done(self, order):
        return self.one(
            "SELECT count(*) FROM reservation WHERE consumer = %s AND order_id = %s", order)[0]

    def duplicates(self):
        return self.one("SELECT coalesce(max(duplicate), 0) FROM idem_stats WHERE consumer = %s")[0]

    def hold(self):
        self.database.execute("SELECT pg_advisory_lock(24)")

    def wait(self):
        """Until there is one; returns its consumer's application()."""
        def waiting():
            return self.database.execute(
                "SELECT application_name FROM pg_stat_activity WHERE wait_event = 'advisory'").fetchone()

        wait_until(waiting, "a commit")
        return waiting()[0]

    def release(self):
        self.database.execute("SELECT pg_advisory_unlock(24)")

    def lose(self, consumers, send):
        """Sends a message, and kills the consumer that works on it between its commit and
        the acknowledgement."""
        before = self.effects()[0]
        self.hold()
        send()
        application = self.wait()
        next(c for c in consumers if c.application() == application).kill()
        self.release()
        wait_until(lambda: self.effects()[0] > before, "the commit of a killed consumer")

    def end(self):
        self.database.execute("DROP FUNCTION wait_for_release CASCADE")
