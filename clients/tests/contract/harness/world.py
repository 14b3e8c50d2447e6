"""All that one scenario has: a server with the consumer "orders", a network, and its runners."""
import os
import tempfile
import uuid
from contextlib import ExitStack
from pathlib import Path

from manual import TOP
from postgres import run_quietly
from waiting import eventually, require

from .runner import Runner
from .templates import copy_template


class World(ExitStack):
    def __init__(self, runner_name, command, edition, proxy):
        super().__init__()
        self.runner_name, self._command, self._runners = runner_name, command, []
        self.edition = edition
        self._directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.server = self._start_server(copy_template(edition, self._directory / "primary"))
        self.network = proxy(self.server.socket)

    def launch(self, handler=None, publish=None):
        """Starts a driver's process.

        Every try inserts its message's id into the table effect, and then obeys the handler. That
        is a function of a Callback, an SQL statement, a Raise, or a dict of those by message id.
        publish is a function of a Callback, or True to confirm everything.
        """
        environment = dict(os.environ, PGHOST="127.0.0.1", PGPORT=str(self.network.port),
                           PGUSER="app", PGDATABASE="postgres", PGSSLMODE="disable",
                           PGGSSENCMODE="disable")
        runner = Runner(self._command, environment, handler, publish)
        self._runners.append(runner)
        self.callback(runner.kill)
        return runner

    def create(self, handler=None, *, publish=None, **options):
        """Returns a runner that is not started."""
        runner = self.launch(handler, publish)
        runner.create(**options).wait()
        return runner

    def start(self, handler=None, **options):
        runner = self.create(handler, **options)
        runner.start().wait()
        return runner

    def sql(self, statement, *values):
        return self.server.rows(statement, *values)

    def value(self, query, *values):
        return self.server.value(query, *values)

    def column(self, query):
        return sorted(value for value, in self.sql(query))

    def effects(self):
        """Returns the message id of each try that has committed, sorted."""
        return sorted(self.history())

    def history(self, prefix=""):
        """Returns those ids in the order in which their tries began."""
        return [name for name, in self.sql("SELECT message_id FROM effect ORDER BY place")
                if name.startswith(prefix)]

    def letters(self, column="state"):
        """Returns a column of the open dead letters, by message id."""
        return dict(self.sql(f"SELECT message_id::text, {column} FROM idem_dead_letters"
                             " WHERE settled_at IS NULL"))

    def unsent(self, column):
        """Returns a column of the outbox, by the text of the body."""
        return dict(self.sql(f"SELECT convert_from(body, 'UTF8'), {column} FROM idem_outbox"))

    def backlog(self, column):
        return self.value(f"SELECT coalesce(sum({column}), 0)::int FROM idem_backlog")

    def backends(self, condition="true"):
        """Returns the process ids of the runners' sessions on the server."""
        return self.column(
            f"SELECT pid FROM pg_stat_activity WHERE usename = 'app' AND {condition}")

    def link_of(self, attempt):
        """Finds the connection of a running handler."""
        mark = uuid.uuid4().hex
        attempt.sql(f"SELECT '{mark}'")
        return next(link for link in self.network.sessions() if mark.encode() in link.recent_bytes)

    def retry_at_once(self):
        self.sql("SELECT idem_set_schedule('orders', '1 ms', '1 ms')")

    def operate(self, query, *values):
        """Returns the value of a query that an operator runs."""
        with self.server.connect() as session:
            session.execute("SET ROLE ops")
            return session.execute(query, values or None).fetchone()[0]

    def tighten(self):
        """Applies the production checklist's settings and roles."""
        self.sql("""CREATE ROLE consumers ROLE app, ops; REVOKE app FROM ops;
                    SELECT idem_register('orders', owner => 'consumers')""")
        for setting in ("idem_inbox.auto_register = off", "statement_timeout = '2min'",
                        "idle_in_transaction_session_timeout = '2min'"):
            self.sql(f"ALTER ROLE app SET {setting}")
        if self.edition == "portable":
            self.sql("UPDATE idem_setting SET auto_register = false")

    def age(self, interval):
        self.sql("SELECT idem_age(%s)", interval)

    def skip_time(self, interval):
        """Ages the inbox, once the sessions of killed runners are gone."""
        eventually(self.backends, [])
        self.age(interval)

    def add_synchronous_standby(self):
        standby = self._start_server(self.server.make_standby(self._directory / "standby"))
        self.server.wait_for_standby()
        return standby

    def promote(self, standby):
        """New connections then go to the standby, as after a change in DNS. Old ones stay."""
        standby.promote()
        self.server, self.network.address = standby, standby.socket

    def back_up(self):
        return self.server.make_standby(self._directory / "backup")

    def restore(self, backup):
        """Goes back to the backup as the manual says. The runners must have been stopped."""
        def run(script):
            run_quietly("psql", "-X", "-d", self.server.conninfo, "-v", f"file={saved}",
                        "-f", TOP / "restore" / script)

        saved = self._directory / "old-inbox.tsv"
        run("idem_inbox_save.sql")
        self.server.crash()
        (backup.directory / "standby.signal").unlink()
        self.server, self.network.address = self._start_server(backup), backup.socket
        run("idem_inbox_carry_over.sql")

    def check_callbacks(self):
        require(not any(runner.callback_errors for runner in self._runners), "a callback failed")

    def describe(self):
        """Returns lines that help to explain a failure."""
        lines = []
        for runner in self._runners:
            lines += runner.callback_errors
            lines += [f"{level}: {text.splitlines()[0]}" for level, text in runner.log[-8:]]
            lines += [f"stderr: {line.rstrip()}" for line in runner.stderr[-12:]]
        log = self.server.log.read_text(errors="replace").splitlines()
        return lines + [f"server: {line}" for line in log if "ERROR" in line][-3:]

    def _start_server(self, server):
        self.callback(server.crash)
        server.start()
        return server
