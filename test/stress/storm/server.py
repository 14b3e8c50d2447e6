"""The server that a storm goes over: started, killed in parts, started again."""
import atexit
import os
import random
import signal
import subprocess
import time

import psycopg2

# Seconds.  Only a hang should reach this, even on a starved machine.
TIMEOUT = 900
# Otherwise the server has no setting of the inbox.
PRELOADING = ("shared_preload_libraries = 'idem_inbox'\nidem_inbox.naptime = 1s\n"
              if os.environ.get("STORM_PRELOAD") == "yes" else "")


def command(*words):
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL)


class Server:
    def __init__(self, sandbox, conf, name="storm"):
        self.name = name
        self.directory = f"{sandbox}/{name}"
        self.data = self.directory + "/data"
        self.log = f"{sandbox}/storm/{'server' if name == 'storm' else name}.log"
        os.mkdir(self.directory)
        os.mkdir(self.directory + "/space")
        self.create()
        with open(self.data + "/postgresql.conf", "a") as f, open(conf) as load:
            f.write(load.read() + PRELOADING + f"""
                listen_addresses = ''
                unix_socket_directories = '{self.directory}'
                fsync = off
                restart_after_crash = on
                max_connections = 200
                max_prepared_transactions = 100
                cluster_name = '{name}'
                wal_level = logical
                wal_sender_timeout = 0
                wal_receiver_timeout = 0
                wal_retrieve_retry_interval = 200ms
                max_worker_processes = 16
                max_wal_size = 512MB
                checkpoint_timeout = 30s
                autovacuum_naptime = 5s
                deadlock_timeout = 200ms
                log_line_prefix = '%m [%p] %a %d '
                log_lock_waits = off
                log_min_error_statement = error
                """.replace("\n                ", "\n"))
        atexit.register(self.stop_if_running)
        self.start()

    def create(self):
        command("initdb", "-D", self.data, "-U", "postgres", "-A", "trust", "-E", "UTF8",
                "--locale=C", "-N")

    def stop_if_running(self):
        if os.path.exists(self.data + "/postmaster.pid"):
            self.stop("immediate")

    def start(self):
        command("pg_ctl", "-D", self.data, "-l", self.log, "-w", "-s", "-t", str(TIMEOUT), "start")

    def stop(self, mode):
        command("pg_ctl", "-D", self.data, "-w", "-s", "-t", str(TIMEOUT), "-m", mode, "stop")

    def execute(self, sql, database="postgres", arguments=None):
        connection = psycopg2.connect(host=self.directory, dbname=database)
        try:
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(sql, arguments)
            return cursor.fetchall() if cursor.description is not None else None
        finally:
            connection.close()

    def wait_until(self, condition, what, seconds=TIMEOUT):
        end = time.monotonic() + seconds
        while not condition():
            if time.monotonic() > end:
                raise TimeoutError(what)
            time.sleep(0.1)

    def is_up(self):
        try:
            return self.execute("SELECT 1") == [(1,)]
        except psycopg2.Error:
            return False


class Killer:
    """Ends backends and the server, so often that each of it happens."""

    def __init__(self, server, standby, seed, seconds):
        self.server, self.standby, self.seconds = server, standby, seconds
        self.random = random.Random(f"{seed} killer")
        self.done = {"terminated": 0, "killed": 0, "restarted": 0, "standby_restarted": 0}

    def victim(self, every):
        rows = self.server.execute(f"""
            SELECT pid FROM pg_stat_activity
            WHERE datname LIKE 'storm%' AND ({every} OR backend_type = 'client backend')""")
        return self.random.choice(rows)[0] if rows else None

    def terminated(self):
        pid = self.victim("false")
        return pid and self.server.execute("SELECT pg_terminate_backend(%s)", arguments=(pid,))

    def killed(self):
        pid = self.victim("true")
        if pid is None:
            return False
        os.kill(pid, signal.SIGKILL)
        return True

    def restarted(self):
        self.server.stop("immediate")
        self.server.start()
        return True

    def standby_restarted(self):
        self.standby.interrupt()
        return True

    def work(self):
        """In turn, until the time is up and each was done.

        With pauses that leave the others time to work, and a last one.
        """
        longest = min(5, self.seconds / 12)
        end = time.monotonic() + self.seconds
        while time.monotonic() < end or not all(self.done.values()):
            for what in ("terminated", "killed", "terminated", "standby_restarted", "terminated",
                         "restarted", "terminated"):
                self.server.wait_until(self.standby.is_synchronous, "the standby does not connect")
                time.sleep(self.random.uniform(longest / 5, longest))
                self.server.wait_until(self.server.is_up, "the server does not come back")
                if time.monotonic() >= end and all(self.done.values()):
                    break
                try:
                    if getattr(self, what)():
                        self.done[what] += 1
                except (psycopg2.Error, ProcessLookupError):
                    # whoever it was went first, or the server goes down just now
                    pass
        time.sleep(longest)
