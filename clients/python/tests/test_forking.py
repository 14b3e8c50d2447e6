"""Processes that share a connection can commit one's claim without its work."""
import os
import subprocess
import sys

import pytest

# The parent waits, so that the two never use a connection at the same time.
PROGRAM = """
import os, psycopg, psycopg_pool
from idem_inbox import Message
from idem_inbox.psycopg import Inbox, Runner

def nothing(tx, message):
    pass

{before}
if os.fork() == 0:
    try:
        {child}
    except Exception as error:
        print(repr(error))
    os._exit(0)
{parent}
os.wait()
{after}
"""
OPEN_POOL = "pool = psycopg_pool.ConnectionPool('', open=True); pool.wait()"
CLOSED_POOL = "pool = psycopg_pool.ConnectionPool('', open=False)"
PROCESS_TWICE = "print([inbox.process(Message('m'), nothing).outcome for _ in range(2)])"


@pytest.fixture
def fork(inbox_database):
    def run(before, child, after="", parent=""):
        program = PROGRAM.format(before=before, child=child, after=after, parent=parent)
        return subprocess.run(
            [sys.executable, "-uc", program], capture_output=True, text=True, check=True,
            timeout=200, env=os.environ | {"PGDATABASE": inbox_database.info.dbname})
    return run


@pytest.mark.parametrize("call", ["start()", "handle(Message('m'))", "receive(Message('m'))"])
def test_a_started_runner_refuses_the_child(fork, call):
    done = fork("runner = Runner('', 'c', nothing, time_limit=5); runner.start()", f"runner.{call}")
    assert done.stdout.startswith("UsageError")
    assert "after the fork" in done.stdout


def test_stopping_in_the_child_leaves_the_parent_connected(fork):
    """Of three connections, the retry loop may be using one. The child would close the others."""
    before = """if True:
        import threading
        from concurrent.futures import ThreadPoolExecutor
        together, backends = threading.Barrier(3), []
        def handler(tx, message):
            backends.append(tx.info.backend_pid)
            together.wait()
        def handle_three(ids):
            with ThreadPoolExecutor(3) as threads:
                list(threads.map(runner.handle, map(Message, ids)))
        runner = Runner('', 'c', handler, grace=0)
        runner.start()
        handle_three('abc')"""
    done = fork(before, "runner.stop()", after="handle_three('def'); print(len(set(backends)))")
    assert done.stdout in ("3\n", "4\n")
    assert "consumer 'c'" not in done.stderr


def test_a_runner_refuses_an_inherited_pool(fork):
    done = fork(f"{OPEN_POOL}; runner = Runner(pool, 'c', nothing)", "runner.start()",
                after="pool.close()")
    assert "after the fork" in done.stdout


def test_a_runner_may_start_after_the_fork(fork):
    done = fork("runner = Runner('', 'c', lambda tx, m: print(m.id))",
                "runner.start(); runner.handle(Message('m'))")
    assert done.stdout == "m\n"


@pytest.mark.parametrize("database", [OPEN_POOL, "pool = psycopg.connect()"],
                         ids=["pool", "connection"])
def test_an_inbox_warns_once_and_goes_on(fork, database):
    done = fork(f"{database}; inbox = Inbox(pool, 'c')", PROCESS_TWICE, after="pool.close()")
    assert done.stdout == "['claimed', 'duplicate']\n"
    assert done.stderr.count("after the fork") == 1


@pytest.mark.parametrize("made, call", [("inbox = Inbox(pool, 'c')", PROCESS_TWICE),
                                        ("runner = Runner(pool, 'c', nothing)", "runner.start()")],
                         ids=["inbox", "runner"])
def test_a_pool_that_opens_just_before_the_fork_is_noticed(fork, made, call):
    done = fork(f"{CLOSED_POOL}; {made}; pool.open(wait=True)", call, after="pool.close()")
    assert "after the fork" in done.stdout + done.stderr


def test_a_pool_may_open_after_the_fork(fork):
    done = fork(f"{CLOSED_POOL}; inbox = Inbox(pool, 'c')", f"pool.open(); {PROCESS_TWICE}")
    assert done.stdout == "['claimed', 'duplicate']\n"
    assert "after the fork" not in done.stderr


USED = {
    "connection": "database = psycopg.connect()",
    "pool": "database = psycopg_pool.ConnectionPool('', min_size=1, open=True)",
    "sqlalchemy": """if True:
        import sqlalchemy.orm
        from idem_inbox.sqlalchemy import Inbox
        driver = "psycopg2" if sqlalchemy.__version__ < "2" else "psycopg"
        engine = sqlalchemy.create_engine(f"postgresql+{driver}://")
        database = sqlalchemy.orm.sessionmaker(engine)""",
    "django": """if True:
        from django.conf import settings
        from idem_inbox.django import Inbox
        settings.configure(DATABASES={(database := "default"): {
            "ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})""",
}


def process(key):
    return f"print(Inbox(database, 'c').process(Message('{key}'), nothing).outcome)"


@pytest.mark.parametrize("database", USED)
def test_a_connection_that_the_parent_has_used_is_refused(fork, database):
    done = fork(f"{USED[database]}\n{process('a')}", process("b"), f"{process('b')}; os._exit(0)")
    before, child, after = done.stdout.splitlines()
    assert (before, after) == ("claimed", "claimed")
    assert child.startswith("UsageError") and "connect after the fork" in child


CONNECT = {"connection": "", "pool": "database.wait()", "sqlalchemy": "engine.connect().close()",
           "django": "import django.db; django.db.connection.connect()"}


@pytest.mark.parametrize("database", USED)
def test_a_connection_that_is_first_used_after_the_fork_serves_one_process(fork, database):
    """Like the workers of a server that has loaded the application, neither knows of the other."""
    done = fork(f"{USED[database]}\n{CONNECT[database]}\nused, tell = os.pipe()",
                f"os.read(used, 1); {process('b')}",
                parent=f"{process('a')}; os.write(tell, b'!')", after="os._exit(0)")
    parent, child = done.stdout.splitlines()
    assert parent == "claimed"
    assert child.startswith("UsageError") and "connect after the fork" in child


def test_a_child_that_connects_after_the_fork_is_accepted(fork):
    done = fork(f"{USED['connection']}; {process('a')}",
                f"inherited = database; {USED['connection']}; {process('b')}")
    assert done.stdout == "claimed\nclaimed\n"
