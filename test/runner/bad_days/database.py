"""The PostgreSQL server that all consumers share."""
import os
import socket

import psycopg
from postgres import Server
from waiting import wait_until

SANDBOX = os.environ["IDEM_SANDBOX"]
_primary = Server(os.environ["PGDATA"], SANDBOX, os.environ["PGPORT"])


def start():
    _primary.start()


def crash():
    _primary.crash()


def administer(statement):
    """Returns the number of rows."""
    with psycopg.connect(autocommit=True) as connection:
        return connection.execute(statement).rowcount


def run_as_application(statement, *values):
    with psycopg.connect(user="app", autocommit=True) as connection:
        connection.execute(statement, values)


def socket_path():
    return _primary.socket


class Switchover:
    """Replaces the server by its synchronous standby, also for the days that follow."""

    def add_standby(self):
        with socket.create_server(("127.0.0.1", 0)) as unused:
            port = unused.getsockname()[1]
        self._old = _primary
        self._new = _primary.make_standby(f"{_primary.directory}.standby", SANDBOX, port)
        self._new.start()
        self._old.wait_for_standby()

    def promote(self):
        """The old primary stays up and keeps its connections, but is read-only."""
        global _primary
        self._old.configure("default_transaction_read_only", "on")
        wait_until(
            lambda: not administer("SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL"),
            "the last transactions on the old primary have ended")
        self._new.promote()
        _primary, os.environ["PGPORT"] = self._new, str(self._new.port)

    def stop_old_primary(self):
        self._old.crash()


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
