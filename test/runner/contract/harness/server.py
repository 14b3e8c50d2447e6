"""A PostgreSQL server of one scenario's own, which it may crash or reconfigure."""
import os
import signal
import subprocess
from pathlib import Path

import psycopg

from .checks import eventually, require, wait_until

SANDBOX = Path(os.environ["IDEM_SANDBOX"])
SETTINGS = """
listen_addresses = ''
fsync = off
autovacuum = off
jit = off
shared_buffers = 16MB
wal_keep_size = 64MB
"""


def _run(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


class Server:
    def __init__(self, directory):
        self.directory = directory
        self._host = directory.with_suffix(".socket")
        self._host.mkdir()
        self.socket = str(self._host / ".s.PGSQL.5432")
        self.log = directory.with_suffix(".log")

    @classmethod
    def from_template(cls, edition, directory):
        _run("cp", "-a", SANDBOX / edition, directory)
        return cls(directory)

    def make_standby(self, directory):
        _run("pg_basebackup", "-h", self._host, "-U", "postgres", "-D", directory,
             "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--no-manifest")
        return Server(directory)

    def start(self):
        with self.log.open("a") as log:
            self._process = subprocess.Popen(
                ["postgres", "-D", self.directory, "-k", self._host], stdout=log, stderr=log)
        wait_until(self._try_to_connect)

    def crash(self):
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait()

    def shut_down(self):
        self._process.send_signal(signal.SIGINT)
        self._process.wait()

    def connect(self):
        """Opens a superuser's session, which never waits for a standby."""
        return psycopg.connect(
            host=str(self._host), user="postgres", autocommit=True, prepare_threshold=None,
            options=r'-c search_path="In\ box",public -c synchronous_commit=local'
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

    def _try_to_connect(self):
        require(self._process.poll() is None, f"the server did not start: {self.log.read_text()}")
        try:
            self._session = self.connect()
        except psycopg.OperationalError:
            return False
        return True


def make_template(edition, build):
    """Makes a data directory with an inbox, small enough to be copied for every scenario."""
    directory = SANDBOX / edition
    _run("initdb", "-D", directory, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C",
         "--no-sync", "--wal-segsize=1")
    little_wal = "wal_recycle = off\nwal_keep_size = 0\n"
    if edition == "extension":
        loading = (build / "load.conf").read_text() + (
            "shared_preload_libraries = idem_inbox\nidem_inbox.worker = off\n")
        installation = "CREATE EXTENSION idem_inbox"
    else:
        loading, installation = "", (build / "portable/idem_inbox.sql").read_text()
    (directory / "postgresql.conf").write_text(SETTINGS + loading + little_wal)
    (directory / "install.sql").write_text(installation)

    server = Server(directory)
    server.start()
    server.rows('CREATE SCHEMA "In box"')
    server.rows(installation)
    server.rows((Path(__file__).parents[1] / "schema.sql").read_text())
    for name in ("template0", "template1"):
        server.rows(f"ALTER DATABASE {name} IS_TEMPLATE false")
        server.rows(f"DROP DATABASE {name}")
    server.shut_down()
    (directory / "postgresql.conf").write_text(SETTINGS + loading)
