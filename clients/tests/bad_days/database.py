"""The PostgreSQL server that all consumers share."""
import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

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


class _Replacement:
    """Replaces the server by its synchronous standby, also for the days that follow."""

    def add_standby(self):
        with socket.create_server(("127.0.0.1", 0)) as unused:
            port = unused.getsockname()[1]
        self._old = _primary
        self._new = _primary.make_standby(f"{_primary.directory}.standby", SANDBOX, port)
        self._new.start()
        self._old.wait_for_standby()

    def _promote_standby(self) -> None:
        global _primary
        self._new.promote()
        _primary, os.environ["PGPORT"] = self._new, str(self._new.port)


class Switchover(_Replacement):
    def promote(self):
        """The old primary stays up and keeps its connections, but is read-only."""
        self._old.configure("default_transaction_read_only", "on")
        wait_until(
            lambda: not administer("SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL"),
            "the last transactions on the old primary have ended")
        self._promote_standby()

    def stop_old_primary(self):
        self._old.crash()


class Failover(_Replacement):
    """Loses the commits that were still waiting for the standby."""

    def __init__(self) -> None:
        self._lock = threading.Lock()

    def stop_standby(self) -> None:
        self._new.shut_down()

    @contextmanager
    def awaiting_commit(self) -> Iterator[None]:
        """Ends once another commit waits. Blocks take turns, so that it is known whose that is."""
        with self._lock:
            before = self._waiting_sessions()
            yield
            wait_until(lambda: self._waiting_sessions() - before, "a commit waits for the standby")

    def promote(self) -> None:
        # Unlike a crash, this is sure to send a waiting session its statement's rows.
        self._old.shut_down()
        self._new.start()
        self._promote_standby()

    def _waiting_sessions(self) -> set[tuple[int]]:
        # Commits with a NOTIFY queue up behind the first one, on an object's lock.
        return set(self._old.rows(
            """SELECT pid FROM pg_stat_activity
               WHERE usename = 'app' AND wait_event IN ('SyncRep', 'object')"""))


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
