"""A PostgreSQL server that a test may crash, reconfigure or replace by its standby."""
import signal
import subprocess
from pathlib import Path

import psycopg
from waiting import TIMEOUT, eventually, require, wait_until


def run_quietly(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


class Server:
    """host: the directory of its socket; by default one of its own.

    search_path: that of the sessions which this class opens.
    """

    def __init__(self, directory, host=None, port=5432, search_path="public"):
        self.directory, self.port, self._search_path = Path(directory), int(port), search_path
        self._host = Path(host or f"{directory}.socket")
        self._host.mkdir(exist_ok=True)
        self.socket = str(self._host / f".s.PGSQL.{port}")
        self.log = Path(f"{directory}.log")
        self._process = self._session = None

    @property
    def conninfo(self):
        return f"host={self._host} port={self.port} user=postgres dbname=postgres"

    def initialize(self, *settings):
        run_quietly("initdb", "-D", self.directory, "-U", "postgres", "-A", "trust", "-E", "UTF8",
                    "--locale=C", "--no-sync")
        self.add_settings("listen_addresses = ''", "fsync = off", *settings)

    def add_settings(self, *lines):
        """They take effect at the next start."""
        with (self.directory / "postgresql.conf").open("a") as conf:
            print(*lines, sep="\n", file=conf)

    def make_standby(self, directory, host=None, port=5432):
        run_quietly("pg_basebackup", "-h", self._host, "-p", str(self.port), "-U", "postgres",
                    "-D", directory, "--write-recovery-conf", "--checkpoint=fast", "--no-sync",
                    "--no-manifest")
        return Server(directory, host, port, self._search_path)

    def wait_for_standby(self):
        """Makes the standby, which must have been started, a synchronous one."""
        self.configure("synchronous_standby_names", "*")
        eventually(lambda: self.rows("SELECT sync_state FROM pg_stat_replication"), [("sync",)])

    def promote(self):
        """pg_promote() would hold a snapshot, and replaying the last changes could cancel it."""
        run_quietly("pg_ctl", "promote", "-D", self.directory, "--timeout", str(TIMEOUT))

    def start(self):
        """Does nothing if it is running."""
        if self._process and self._process.poll() is None:
            return
        with self.log.open("a") as log:
            self._process = subprocess.Popen(
                ["postgres", "-D", self.directory, "-k", self._host, "-p", str(self.port)],
                stdout=log, stderr=log)
        wait_until(self._try_to_connect, "the server accepts connections")

    def crash(self):
        self._end(signal.SIGQUIT)

    def shut_down(self):
        self._end(signal.SIGINT)

    def connect(self):
        """Opens a superuser's session, which never waits for a standby."""
        search_path = self._search_path.replace(" ", r"\ ")
        return psycopg.connect(
            host=str(self._host), port=self.port, user="postgres", autocommit=True,
            prepare_threshold=None,
            options=f"-c search_path={search_path} -c synchronous_commit=local"
                    " -c lock_timeout=2min")

    def rows(self, statement, *values):
        cursor = self._session.execute(statement, values or None)
        return cursor.fetchall() if cursor.description is not None else []

    def value(self, query, *values):
        return self.rows(query, *values)[0][0]

    def configure(self, name, value):
        self.rows(f"ALTER SYSTEM SET {name} = '{value}'")
        self.rows("SELECT pg_reload_conf()")
        eventually(lambda: self.value(f"SHOW {name}"), value)

    def _end(self, number):
        self._process.send_signal(number)
        self._process.wait()
        if self._session:
            self._session.close()

    def _try_to_connect(self):
        require(self._process.poll() is None,
                f"the server did not start: {self.log.read_text(errors='replace')}")
        try:
            self._session = self.connect()
        except psycopg.OperationalError:
            return False
        return True
