"""The PostgreSQL server that all consumers share."""
import os
import subprocess

import psycopg


def _pg_ctl(*arguments):
    return subprocess.run(["pg_ctl", *arguments], capture_output=True).returncode == 0


def start():
    """Does nothing if it is running."""
    log = os.environ["IDEM_SANDBOX"] + "/server.log"
    assert _pg_ctl("status") or _pg_ctl("start", "--log", log), "the server did not start"


def crash():
    assert _pg_ctl("stop", "--mode", "immediate"), "the server did not stop"


def administer(statement):
    with psycopg.connect(autocommit=True) as connection:
        connection.execute(statement)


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
