"""The PostgreSQL server that all consumers share."""
import os
import socket
import subprocess

import psycopg

from waiting import wait_until


def _pg_ctl(*arguments):
    return subprocess.run(["pg_ctl", *arguments], capture_output=True).returncode == 0


def start():
    """Does nothing if it is running."""
    log = os.environ["IDEM_SANDBOX"] + "/server.log"
    assert _pg_ctl("status") or _pg_ctl("start", "--log", log), "the server did not start"


def crash():
    assert _pg_ctl("stop", "--mode", "immediate"), "the server did not stop"


def administer(statement):
    """Returns the number of rows."""
    with psycopg.connect(autocommit=True) as connection:
        return connection.execute(statement).rowcount


def run_as_application(statement, *values):
    with psycopg.connect(user="app", autocommit=True) as connection:
        connection.execute(statement, values)


def socket_path():
    return f"{os.environ['IDEM_SANDBOX']}/.s.PGSQL.{os.environ['PGPORT']}"


class Switchover:
    """Replaces the server by its synchronous standby, also for the days that follow."""

    def add_standby(self):
        self._old = os.environ["PGDATA"]
        self._new = f"{self._old}.standby"
        subprocess.run(["pg_basebackup", "-D", self._new, "--write-recovery-conf", "--no-sync",
                        "--checkpoint=fast"], check=True)
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self._port = str(unused.getsockname()[1])
        with open(f"{self._new}/postgresql.conf", "a") as settings:
            print(f"port = {self._port}", file=settings)
        assert _pg_ctl("start", "-D", self._new, "--log", f"{self._new}.log"), "no standby"
        self._configure("synchronous_standby_names = '*'")
        wait_until(lambda: administer("SELECT FROM pg_stat_replication WHERE sync_state = 'sync'"),
                   "the standby is synchronous")

    def promote(self):
        """The old primary stays up and keeps its connections, but is read-only."""
        self._configure("default_transaction_read_only = on")
        wait_until(
            lambda: not administer("SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL"),
            "the last transactions on the old primary have ended")
        assert _pg_ctl("promote", "-D", self._new), "the standby was not promoted"
        os.environ.update(PGDATA=self._new, PGPORT=self._port)

    def stop_old_primary(self):
        assert _pg_ctl("stop", "-D", self._old, "--mode", "immediate"), "the server did not stop"

    @staticmethod
    def _configure(setting):
        administer(f"ALTER SYSTEM SET {setting}")
        administer("SELECT pg_reload_conf()")


class Operator:
    """A session of the role ops, which outlasts a crash of the server."""

    def __init__(self):
        self._connection = None

    def rows(self, query, *values):
        if self._connection:
            try:
                return self._connection.execute(query, values).fetchall()
            except psycopg.OperationalError:
                if not self._connection.closed:
                    raise
        self._connection = psycopg.connect(user="ops", autocommit=True)
        return self._connection.execute(query, values).fetchall()

    def value(self, query, *values):
        return self.rows(query, *values)[0][0]

    def close(self):
        if self._connection:
            self._connection.close()
