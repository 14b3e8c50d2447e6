"""A connection that is lost now and then."""
import time

import psycopg2


def now():
    return time.monotonic_ns()


def sqlstate(error):
    if getattr(error, "caused_by_repack", False):
        return "40P01 with pg_repack"
    return getattr(error, "pgcode", None) or "08006"


class Session:
    """A process's one connection, made anew after it was lost, until it is over.

    over: a value that all processes share, true once it is
    """

    def __init__(self, database, name, over, setup=()):
        self.database, self.name, self.is_over = database, name, over
        self.setup = setup
        self.connection = self.cursor = None

    def over(self):
        return self.is_over.value

    def connect(self):
        """False if it was over first."""
        while not self.over():
            try:
                self.connection = psycopg2.connect(dbname=self.database, application_name=self.name)
                self.connection.autocommit = True
                self.cursor = self.connection.cursor()
                for statement in self.setup:
                    self.cursor.execute(statement)
                return True
            except psycopg2.Error:
                # a server that starts says so, again and again
                time.sleep(0.05)
        return False

    def ready(self):
        return self.connection is not None and not self.connection.closed or self.connect()

    def lost(self):
        return self.connection.closed != 0

    def run(self, sql, arguments=None):
        self.cursor.execute(sql, arguments)
        return self.cursor.fetchall() if self.cursor.description is not None else None

    def close(self):
        if self.connection is not None:
            self.connection.close()
