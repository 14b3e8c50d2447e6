"""Citus nodes that talk over Unix sockets in the sandbox, which stops them in the end."""
import os
import subprocess
from contextlib import contextmanager
from pathlib import Path

import psycopg
from waiting import wait_until

TOP = Path(__file__).resolve().parents[3]
SANDBOX = Path(os.environ["IDEM_SANDBOX"])
SETTINGS = """
    fsync = off
    wal_level = logical
    max_prepared_transactions = 100
    max_worker_processes = 30
    citus.shard_count = 4
    citus.recover_2pc_interval = -1     # the tests choose the moment
    wal_writer_delay = 10s              # so that a crash loses an asynchronous commit
    idem_inbox.naptime = 1s
"""


def run(*command):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


class Node:
    def __init__(self, port, preload="citus"):
        self.port, self.database = port, "postgres"
        self.data = SANDBOX / f"node{port}"
        run("initdb", "-D", self.data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "-N")
        with open(self.data / "postgresql.conf", "a") as conf:
            conf.write(f"include '{SANDBOX}/citus.conf'\nport = {port}\n{SETTINGS}\n")
            conf.write(f"shared_preload_libraries = '{preload}'\n")
        self.start()

    def start(self):
        run("pg_ctl", "-D", self.data, "-l", self.data / "log", "-w", "-t", "300", "start")

    def crash(self):
        run("pg_ctl", "-D", self.data, "-m", "immediate", "stop")

    def dsn(self, user="postgres"):
        return f"host={SANDBOX} port={self.port} dbname={self.database} user={user}"

    def connect(self, user="postgres"):
        return psycopg.connect(self.dsn(user), autocommit=True)

    def rows(self, query, *values, user="postgres"):
        with self.connect(user) as connection:
            cursor = connection.execute(query, values or None)
            return cursor.fetchall() if cursor.description is not None else []

    def value(self, query, *values, user="postgres"):
        return self.rows(query, *values, user=user)[0][0]

    def psql(self, *arguments, user="postgres"):
        return run("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-d", self.dsn(user), *arguments)

    def health(self):
        return self.rows("SELECT status, detail FROM idem_health() h WHERE h.check = 'citus'")[0]

    @contextmanager
    def commits_held(self):
        """Each COMMIT and PREPARE is written, and then waits for a standby that never comes."""
        self._set_standby("absent")
        try:
            yield
        finally:
            self._set_standby("")

    def _set_standby(self, name):
        self.rows(f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        self.rows("SELECT pg_reload_conf()")
        wait_until(lambda: self.value("SHOW synchronous_standby_names") == name)
        self.rows("CHECKPOINT")  # it is the checkpointer that applies the setting

    def held_commits(self):
        return self.value("""SELECT count(*) FROM pg_stat_activity
                             WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'""")


class Cluster:
    """A database on a coordinator and one worker. The spare node can be added."""

    def __init__(self, nodes, database):
        self.nodes = nodes
        self.coordinator, self.worker, self.spare = nodes
        for node in nodes:
            node.rows(f"CREATE DATABASE {database}")
            node.database = database
            node.rows("CREATE EXTENSION citus")
        self.coordinator.rows("SELECT citus_set_coordinator_host(%s, %s)",
                              str(SANDBOX), self.coordinator.port)
        self.add(self.worker)

    def add(self, node):
        self.coordinator.rows("SELECT citus_add_node(%s, %s)", str(SANDBOX), node.port)

    def drop(self):
        for node in self.nodes:
            database, node.database = node.database, "postgres"
            node.rows(f"DROP DATABASE {database} WITH (FORCE)")

    def recover(self):
        """What Citus does by itself every minute."""
        def is_recovered():
            self.coordinator.rows("SELECT recover_prepared_transactions()")
            return not any(node.rows("TABLE pg_prepared_xacts") for node in self.nodes)

        wait_until(is_recovered)

    def payments(self):
        return dict(self.coordinator.rows("SELECT message, count(*) FROM payment GROUP BY 1"))


def pay(tx, message):
    """Nothing but the inbox prevents a second row."""
    key = getattr(message, "id", None) or message.stream
    tx.execute("INSERT INTO payment (message) VALUES (%s)", [key])
