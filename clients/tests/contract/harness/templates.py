"""A data directory with an inbox for each edition, small enough to copy for every scenario."""
import os
from pathlib import Path

from postgres import Server, run_quietly

SANDBOX = Path(os.environ["IDEM_SANDBOX"])
SEARCH_PATH = '"In box",public'
SETTINGS = """
listen_addresses = ''
fsync = off
autovacuum = off
jit = off
shared_buffers = 16MB
wal_keep_size = 64MB
"""


def copy_template(edition, directory):
    run_quietly("cp", "-a", SANDBOX / edition, directory)
    return Server(directory, search_path=SEARCH_PATH)


def make_template(edition, build):
    directory = SANDBOX / edition
    run_quietly("initdb", "-D", directory, "-U", "postgres", "-A", "trust", "-E", "UTF8",
                "--locale=C", "--no-sync", "--wal-segsize=1")
    little_wal = "wal_recycle = off\nwal_keep_size = 0\n"
    if edition == "extension":
        loading = (build / "load.conf").read_text() + "shared_preload_libraries = idem_inbox\n"
        installation = "CREATE EXTENSION idem_inbox"
    else:
        loading, installation = "", (build / "portable/idem_inbox.sql").read_text()
    (directory / "postgresql.conf").write_text(SETTINGS + loading + little_wal)
    (directory / "install.sql").write_text(installation)

    server = Server(directory, search_path=SEARCH_PATH)
    server.start()
    server.rows('CREATE SCHEMA "In box"')
    server.rows(installation)
    server.rows((Path(__file__).parents[1] / "schema.sql").read_text())
    for name in ("template0", "template1"):
        server.rows(f"ALTER DATABASE {name} IS_TEMPLATE false")
        server.rows(f"DROP DATABASE {name}")
    server.shut_down()
    (directory / "postgresql.conf").write_text(SETTINGS + loading)
