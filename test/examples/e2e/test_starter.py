"""The starter's callers, installed as their headers say. The work first runs the table mistake."""
import json
import os
import re
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import rabbit
from celery import Celery
from manual import example
from programs import PYTHON
from psycopg.errors import SyntaxError as SqlSyntaxError
from recipes import compile_driver
from settings import EXAMPLES, HERE, port
from waiting import eventually, wait_until

STARTER = EXAMPLES / "starter"
PAGE = "examples/starter/README.md"
SCRIPT = (STARTER / "inbox.sql").read_text()
ORDER = {"amount": 5}


@pytest.fixture
def database(create_database):
    database = create_database(edition=None)
    database.execute("CREATE TABLE mistake (statement text); CREATE SEQUENCE try")
    return database


@pytest.fixture
def read_only():
    return False


def recipe(name, read_only):
    """For a role that is read-only by default, it begins as docs/sql/claims.md says."""
    text = example(PAGE, name)
    if read_only:
        text = text.replace("'BEGIN'", "'BEGIN READ WRITE'").replace(
            "as cursor:", 'as cursor:\n        cursor.execute("SET TRANSACTION READ WRITE")')
    return text


def set_default_mode(database, read_only):
    name = database.value("SELECT quote_ident(current_database())")
    database.execute(f"ALTER DATABASE {name} SET default_transaction_read_only = {read_only}")


@pytest.fixture
def manage(database, directory, monkeypatch, read_only):
    """Runs Django's commands in a migrated project."""
    shutil.copytree(STARTER / "billing", directory / "billing")
    shutil.copy(STARTER / "inbox.sql", directory / "billing/migrations")
    (directory / "billing/once.py").write_text(recipe("django", read_only))
    schedule = re.search(r"app\.conf.*", (STARTER / "billing/tasks.py").read_text())[0]
    (directory / "project.py").write_text(
        (HERE / "starter/project.py").read_text() + schedule.replace("3600", "1"))
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "project")

    def run(*arguments):
        result = subprocess.run([PYTHON, "-m", "django", *arguments], cwd=directory,
                                capture_output=True, text=True)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stderr

    run("migrate")
    set_default_mode(database, read_only)
    return run


@pytest.fixture
def celery(manage, channel, daemons):
    channel.queue_declare("celery", durable=True)  # The producer declares it only once.
    worker = daemons.start(
        "queue", [PYTHON, "-m", "celery", "-A", "project", "worker", "-c", "1", "-l", "info",
                  "--without-mingle", "--without-gossip"],
        env=os.environ | {"MISTAKES": "yes"}, start_new_session=True)
    with Celery(broker=os.environ["AMQP_URL"], fixups=[]) as producer:
        yield SimpleNamespace(
            pid=worker.pid, table="billing_lostmessage", success="succeeded in",
            send=lambda id: producer.send_task("billing.tasks.bill", [id, ORDER]))
    with suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)


@pytest.fixture
def node(database, directory, daemons, read_only):
    """It connects through PgBouncer in transaction mode."""
    handler = Path(shutil.copy(STARTER / "handler.ts", directory))
    (directory / "once.ts").write_text(recipe("node-postgres", read_only))
    compile_driver("ts", [handler], directory)
    database.execute(SCRIPT + example(PAGE, "consumers")
                     + re.search("CREATE TABLE.*", handler.read_text())[0]
                     + "CREATE TABLE billing_invoice (amount int)")
    set_default_mode(database, read_only)
    daemons.start_pgbouncer()
    process = daemons.start("queue", ["node", shutil.copy(HERE / "starter/queue.js", directory)],
                            env=os.environ | {"PGPORT": str(port("BOUNCER"))},
                            stdin=subprocess.PIPE, bufsize=0)
    return SimpleNamespace(table="lost_message", success="acknowledged",
                           send=lambda id: process.stdin.write(f"{id}\n".encode()))


@pytest.fixture(params=["celery", "node"])
def queue(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def logged(directory):
    return lambda text: (directory / "queue.log").read_text().count(text)


def invoices(database):
    return database.value("SELECT count(*) FROM billing_invoice")


def on_first_try(database, call):
    database.execute("INSERT INTO mistake VALUES (%s)", [f"SELECT {call} WHERE nextval('try') = 1"])


def test_a_lost_connection_is_retried_and_a_copy_is_skipped(database, queue, logged):
    on_first_try(database, "pg_terminate_backend(pg_backend_pid())")
    for count in 1, 2:
        queue.send("m")
        eventually(lambda: logged(queue.success), count)
        assert (invoices(database), database.value("SELECT last_value FROM try")) == (1, 2)


def test_a_lost_claim_is_set_aside_before_it_is_acknowledged(database, queue, logged):
    database.execute(f"""
        INSERT INTO mistake VALUES ('ROLLBACK');
        ALTER TABLE {queue.table} ADD CONSTRAINT outage
            CHECK (NOT pg_terminate_backend(pg_backend_pid()))""")
    queue.send("m")
    wait_until(lambda: logged("could not set message m aside") > 1, "it has failed twice")
    assert (logged(queue.success), invoices(database)) == (0, 1)

    database.execute(f"ALTER TABLE {queue.table} DROP CONSTRAINT outage")
    queue.send("m")
    eventually(lambda: logged(queue.success), 2)
    [(message_id, body)] = database.rows(f"TABLE {queue.table}")
    assert (message_id, json.loads(body), invoices(database)) == ("m", ORDER, 1)

    database.execute("""TRUNCATE mistake, billing_invoice;
                        DELETE FROM inbox.processed WHERE message_id = 'm'""")
    queue.send("m")
    eventually(lambda: (logged(queue.success), invoices(database)), (3, 1))


@pytest.mark.parametrize("read_only", [True])
def test_a_read_only_role_can_set_a_message_aside(database, queue, logged, read_only):
    database.execute("INSERT INTO mistake VALUES ('ROLLBACK; BEGIN READ WRITE')")
    queue.send("m")
    wait_until(lambda: logged(queue.success) or logged("could not set"), "it has tried")
    assert database.rows(f"SELECT message_id FROM {queue.table}") == [("m",)]
    assert (logged(queue.success), invoices(database)) == (1, 0)


def test_a_killed_celery_task_is_repeated(database, celery):
    on_first_try(database, "pg_advisory_xact_lock(1)")
    database.execute("SELECT pg_advisory_lock(1)")
    celery.send("m")
    wait_until(lambda: database.value("SELECT is_called FROM try"), "the work has begun")
    for child in subprocess.check_output(["pgrep", "-P", str(celery.pid)]).split():
        os.kill(int(child), signal.SIGKILL)
    database.execute("SELECT pg_advisory_unlock(1)")
    eventually(lambda: (invoices(database), rabbit.queues()["celery"]), (1, 0))


@pytest.mark.parametrize("read_only", [True])
def test_beat_expires_old_ids_even_as_a_read_only_role(database, celery, daemons):
    database.execute("""INSERT INTO inbox.processed SELECT 'billing', i, now() - i * interval '1 d'
                        FROM unnest('{30, 32}'::int[]) i""")
    daemons.start("beat", [PYTHON, "-m", "celery", "-A", "project", "beat"])
    eventually(lambda: database.rows("SELECT message_id FROM inbox.processed"), [("30",)])


def test_the_django_application_passes_its_tests_and_migrates_back(database, manage):
    assert "Ran 2 tests" in manage("test", "billing")
    manage("makemigrations", "--check")
    manage("migrate", "billing", "zero")
    assert database.value("SELECT to_regnamespace('inbox')") is None


def test_django_claims_on_the_connection_to_which_the_work_is_routed(database, manage):
    manage("shell", "-c", """
def deliver(divisor):
    from contextlib import suppress
    from billing.tasks import Invoice, once
    with suppress(ZeroDivisionError):
        once("m", lambda: Invoice.objects.using("routed").create(amount=5).id / divisor, "routed")
deliver(0), deliver(1), deliver(1)""")
    assert invoices(database) == 1


def test_a_migration_that_is_prepared_can_be_repeated_after_the_undo(database):
    with pytest.raises(SqlSyntaxError, match="cannot insert multiple commands"):
        database.execute(SCRIPT, prepare=True)
    block = example(PAGE, "one-statement").replace("-- the text of inbox.sql", SCRIPT)
    for _ in range(2):
        for statement in example(PAGE, "undo"), block, example(PAGE, "consumers"):
            database.execute(statement, prepare=True)
        assert database.row("SELECT inbox.idem_claim(1, 'billing'), inbox.idem_complete()") == (
            "claimed", True)
