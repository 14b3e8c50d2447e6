"""What is particular to one driver, and installing."""
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pytest
import sqlalchemy
from sqlalchemy.orm import declarative_base, sessionmaker

from drivers import Alchemy
from idem_inbox import Message, UsageError, install_sql
from idem_inbox.psycopg import Inbox, install
from servers import EXTENSION, PORTABLE, SCHEMA


@pytest.fixture
def inbox(connection, world):
    return Inbox(connection, world.consumer, schema=SCHEMA, pause=0)


def insert(tx, message):
    tx.execute("INSERT INTO effect VALUES (%s)", [message.id])


@pytest.mark.filterwarnings("ignore:coroutine")
def test_a_handler_that_would_never_run_is_refused(inbox):
    async def coroutine(_tx, _message):
        pass

    def generator(_tx, _message):
        yield

    for handler in (coroutine, generator):
        with pytest.raises(UsageError):
            inbox.process(Message("a"), handler)
    assert inbox.process(Message("a"), insert).outcome == "claimed"


def test_psycopg_rollback_is_not_acknowledged(inbox):
    def handler(_tx, _message):
        raise psycopg.Rollback

    assert inbox.process(Message("a"), handler).verdict == "dead"


def test_a_lost_connection_does_not_retry_for_ever(inbox):
    assert inbox.process(Message("a"), lambda tx, _: tx.execute("SELECT die()")).verdict == "retry"
    with pytest.raises(UsageError, match="pool"):
        inbox.process(Message("a"), insert)


def test_threads_can_share_a_connection(inbox, world):
    with ThreadPoolExecutor(4) as threads:
        results = list(threads.map(lambda n: inbox.process(Message(n // 2), insert), range(40)))
    assert {result.verdict for result in results} == {"ack"}
    assert sorted(map(int, world.effects())) == list(range(20))


@pytest.mark.parametrize("options", [
    {"consumer": ""}, {"attempts": 0}, {"max_wait": -1}, {"fingerprint": "md5"}, {"schema": "%s"}])
def test_bad_options_are_refused(connection, options):
    with pytest.raises(ValueError):
        Inbox(connection, **{"consumer": "c"} | options)


@pytest.mark.parametrize("point", ["work", "publish", "published"])
def test_a_killed_process_loses_and_repeats_nothing(world, point):
    program = f"""if True:
        import os, sys, psycopg
        from idem_inbox import Message
        from idem_inbox.psycopg import Inbox
        def reach(point):
            if point in sys.argv:
                os.kill(os.getpid(), 9)
        def handler(tx, message):
            tx.execute("INSERT INTO effect VALUES ('a')")
            inbox.send(tx, message, "out", "")
            reach("work")
        def publish(outgoing):
            reach("publish")
            print(outgoing.id, flush=True)
            reach("published")
        inbox = Inbox(psycopg.connect(dbname="{EXTENSION}"), "{world.consumer}", publish=publish)
        assert inbox.process(Message("a"), handler).verdict == "ack"
    """
    runs = [subprocess.run([sys.executable, "-c", program, each], stdout=subprocess.PIPE)
            for each in (point, "never")]
    assert [run.returncode for run in runs] == [-signal.SIGKILL, 0]
    assert world.effects() == ["a"]
    assert runs[1].stdout and runs[0].stdout in (b"", runs[1].stdout)


class Effect(declarative_base()):
    __tablename__ = "effect"
    body = sqlalchemy.Column(sqlalchemy.Text, primary_key=True)


def test_sqlalchemy_sessions(world):
    def handler(session, message):
        with session.begin_nested():
            session.add(Effect(body="nested"))
        session.add(Effect(body=message.id))
        if message.id == "commits":
            session.commit()
        if message.id == "rolls back":
            session.rollback()

    driver = Alchemy(EXTENSION)
    inbox = driver.inbox(world.consumer)
    with pytest.raises(UsageError, match="must not commit"):
        inbox.process(Message("commits"), handler)
    assert inbox.process(Message("rolls back"), handler).verdict == "dead"
    assert inbox.process(Message("pending"), handler).verdict == "ack"

    driver.database = sessionmaker(driver.engine.execution_options(isolation_level="AUTOCOMMIT"))
    with pytest.raises(UsageError, match="AUTOCOMMIT"):
        driver.inbox(world.consumer).process(Message("autocommit"), handler)
    driver.close()
    assert world.effects() == ["nested", "pending"]


def test_the_fixture_and_installing(inbox_database):
    assert Inbox(inbox_database, "c").process(Message("a"), lambda *_: None).outcome == "claimed"
    with inbox_database.transaction():
        inbox_database.execute("SET search_path = public, pg_temp")
        install(inbox_database)
        install(inbox_database, "Other inbox é")
        assert inbox_database.execute("SHOW search_path").fetchone() == ("public, pg_temp",)
    assert [Inbox(inbox_database, "c", schema=schema).process(Message("a"), lambda *_: None).outcome
            for schema in (None, "Other inbox é")] == ["duplicate", "claimed"]


def test_installing_leaves_the_extension_alone(world):
    world.execute(install_sql(SCHEMA))
    assert world.value("SELECT to_regclass('idem_setting')") is None


def test_django_migration_and_test_cases():
    subprocess.run([sys.executable, "-m", "django", "test", "--noinput", "shop.cases"], check=True,
                   cwd=Path(__file__).parent,
                   env=os.environ | {"DJANGO_SETTINGS_MODULE": "shop.settings"})


@pytest.mark.parametrize("edition", [EXTENSION, PORTABLE])
def test_an_inbox_off_the_search_path_is_not_shadowed(edition):
    with psycopg.connect(dbname=edition, options="-c search_path=public") as connection:
        def inboxes():
            return connection.execute(
                "SELECT count(*) FROM pg_proc WHERE proname = 'idem_version'").fetchone()[0]

        assert inboxes() == 1
        install(connection)
        assert inboxes() == 1
        if edition == PORTABLE:
            install(connection, "second")
            with pytest.raises(psycopg.errors.InvalidSchemaName, match="several inboxes"):
                install(connection)
        connection.rollback()


def test_installing_runs_no_function_of_another_role(inbox_database):
    notices = []
    inbox_database.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    inbox_database.execute("""
        DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE SCHEMA theirs;
        CREATE FUNCTION theirs.idem_version() RETURNS text RETURN (1 / (random() * 0))::text;
        ALTER FUNCTION theirs.idem_version() OWNER TO app""")
    install(inbox_database)
    assert notices[-1] == "the inbox in schema theirs was not updated"
