"""clients/prelude.sql, which all packages share: replicas, rollbacks and errors."""
import re
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from idem_inbox import install_sql
from idem_inbox.psycopg import install

LEVELS = ["read committed", "repeatable read", "serializable"]
VERSION = re.search(r"file_version CONSTANT \S+ := '(.+)'", install_sql())[1]
OLDER = "1.3.99"
NEWER = "100.0.0"


def script_of(version, schema):
    """What a package of another version would run."""
    return install_sql(schema).replace(f":= '{VERSION}';", f":= '{version}';")


class Database:
    """An empty database, and a session that watches it."""

    def __init__(self, name):
        self.name = name
        self.watcher = self.connect(autocommit=True)

    def connect(self, level="read committed", **options):
        level = level.replace(" ", r"\ ")
        return psycopg.connect(
            dbname=self.name, options=f"-c default_transaction_isolation={level}", **options)

    def value(self, sql):
        return self.watcher.execute(sql).fetchone()[0]

    def start_behind(self, first, schema, level, replicas=2):
        """Runs the SQL first, and commits it once that many replicas wait in install()."""
        def start():
            with self.connect(level) as connection:
                install(connection, schema)

        with ThreadPoolExecutor(replicas) as pool:
            with self.connect() as leader:
                leader.execute(first)
                started = [pool.submit(start) for _ in range(replicas)]
                while not any(each.done() for each in started) and self.waiting() < replicas:
                    time.sleep(0.01)
            for each in started:
                each.result()

    def waiting(self):
        return self.value("""SELECT count(*) FROM pg_stat_activity
                             WHERE datname = current_database() AND wait_event_type = 'Lock'""")

    def assert_works(self, schema, version=VERSION):
        assert self.value("SELECT count(*) FROM pg_proc WHERE proname = 'idem_version'") == 1
        assert self.value(f"SELECT {schema}.idem_version()") == version
        assert self.value(f"SELECT {schema}.idem_claim(gen_random_uuid(), 'c'),"
                          f" {schema}.idem_finish()") == "claimed"


@pytest.fixture
def database():
    name = f"install_{uuid.uuid4().hex}"
    with psycopg.connect(dbname="postgres", autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}")
        made = Database(name)
        yield made
        made.watcher.close()
        server.execute(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("schema", [None, "inbox"])
def test_replicas_that_start_together_all_start(database, schema, level):
    for _start in ("first", "again"):
        database.start_behind(install_sql(schema), schema, level)
        database.assert_works(schema or "public")


@pytest.mark.parametrize("level", LEVELS[:2])
def test_replicas_update_together_and_leave_a_newer_inbox_alone(database, level):
    database.watcher.execute(script_of(OLDER, "inbox"))
    database.start_behind(install_sql("inbox"), "inbox", level)
    database.assert_works("inbox")
    database.start_behind(script_of(NEWER, "inbox"), "inbox", level)
    database.assert_works("inbox", NEWER)


def test_an_update_does_not_run_on_a_snapshot_from_before_another_installer(database):
    database.watcher.execute(script_of(OLDER, "inbox"))
    with pytest.raises(psycopg.errors.SerializationFailure, match="installed concurrently"):
        database.start_behind(script_of(OLDER, "inbox"), "inbox", "repeatable read", replicas=1)
    database.assert_works("inbox", OLDER)
    database.start_behind(script_of(OLDER, "inbox"), "inbox", "read committed", replicas=1)
    database.assert_works("inbox")


def test_an_update_that_was_rolled_back_is_made_again(database):
    database.watcher.execute(script_of(OLDER, None))
    with database.connect("repeatable read") as connection:
        connection.execute(install_sql())
        connection.rollback()
        install(connection)
    database.assert_works("public")


@pytest.mark.parametrize("schema", [None, "inbox"])
def test_a_rolled_back_application_starts_and_changes_nothing(database, schema):
    functions = "SELECT array_agg(xmin::text ORDER BY oid) FROM pg_proc WHERE proname ~ 'idem_'"
    database.watcher.execute(script_of(NEWER, "inbox"))
    before = database.value(functions)
    notices = []
    database.watcher.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    install(database.watcher, schema)
    assert notices == [f"idem_inbox {NEWER} is installed, "
                       f"which is newer than this package ({VERSION}), skipping"]
    assert database.value(functions) == before


def test_the_installers_warnings_are_logged(database, caplog):
    install(database.watcher, "inbox")
    assert not caplog.records
    database.watcher.execute("DROP SCHEMA inbox CASCADE; CREATE EXTENSION idem_inbox")
    install(database.watcher, "inbox")
    [record] = caplog.records
    assert record.levelname == "WARNING"
    assert re.match("installing a second.*processed once in each.*uninstall.sql",
                    record.getMessage())


def test_the_file_itself_still_refuses_a_newer_inbox(database):
    database.watcher.execute(script_of(NEWER, None))
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
        database.watcher.execute(install_sql().split("$portable$")[1])


def refusal(connection, kind):
    with pytest.raises(kind) as raised:
        install(connection)
    assert len(str(raised.value)) + len(raised.value.diag.context) < 500
    return raised.value.diag


def test_an_error_keeps_its_fields_but_does_not_quote_the_script(database):
    database.watcher.execute("CREATE TABLE idem_record ()")
    error = refusal(database.watcher, psycopg.errors.DuplicateObject)
    assert error.message_primary == "public.idem_record already exists"
    assert error.message_hint == "Rename it, or install into another schema."


@pytest.mark.parametrize("setting, kind", [("lock_timeout", psycopg.errors.LockNotAvailable),
                                           ("statement_timeout", psycopg.errors.QueryCanceled)])
def test_a_timeout_does_not_quote_the_script(database, setting, kind):
    database.watcher.execute(script_of(OLDER, None))
    with database.connect() as reader:
        reader.execute("TABLE idem_attention")
        database.watcher.execute(f"SET {setting} = '300ms'")
        assert refusal(database.watcher, kind).message_hint is None


def test_without_any_schema_the_error_says_so(database):
    database.watcher.execute("DROP SCHEMA public")
    assert refusal(database.watcher, psycopg.errors.InvalidSchemaName).message_hint


def test_the_statement_has_nothing_that_migration_runners_rewrite():
    assert not re.search(r"[?\\]|(?<![:\w]):\w|\$[\d{]", install_sql("a?b :c $1 \\"))
