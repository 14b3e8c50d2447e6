"""examples/fastapi, on all three forms, as an unprivileged role behind PgBouncer."""
import base64
import hmac
import json
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from daemons import without_prepared_statements
from databases import connect
from guides import PRODUCTION, form_sql
from maintenance_job import check_maintenance_job
from managed import hand_over, request
from manual import example
from programs import PYTHON
from settings import EDITION, EXAMPLES, port
from waiting import TIMEOUT

SERVICE = EXAMPLES / "fastapi"
SECRET = b"the test's secret"
# Goes at the end of shop.py. The work rolls back and goes on, for a copy also after that has run.
LOSE_THE_CLAIM = """
async def reserve(session, body, reserve=reserve):
    if b"lose" in body:
        await session.execute(text("ROLLBACK"))
    if b"copy" in body:
        await process(json.loads(body)["id"], b'{"title": "Dune", "quantity": 0}')
    await reserve(session, body)
"""
RUN_BATCHES = """
import json, sys, sqs
print(json.dumps([sqs.handler({"Records": records}, None) for records in json.loads(sys.argv[1])]))
"""


@pytest.fixture(params=sorted({"starter", "portable", EDITION}))
def form(request):
    return request.param


@pytest.fixture
def database(create_database, form, daemons, directory):
    database = create_database(edition=None)
    owner = hand_over(database)
    app = f"{owner}_app"
    database.execute(f"CREATE ROLE {app} LOGIN")
    grant = example(PRODUCTION, "grant-starter" if form == "starter" else "application")
    with connect(user=owner) as session:
        installer = database if form == "extension" else session
        installer.execute(form_sql(form) + re.sub(r"\bapp\b", app, grant))
        session.execute(re.sub(r"\bapp\b", app, (SERVICE / "schema.sql").read_text()))
        session.execute("INSERT INTO stock VALUES ('Dune')")
    shutil.copytree(SERVICE, directory, dirs_exist_ok=True)
    daemons.start_pgbouncer("server_round_robin = 1", *without_prepared_statements(), user=app)
    return database


def environment(secret=SECRET):
    return os.environ | {"PGPORT": str(port("BOUNCER")),
                         "WEBHOOK_SECRET": f"whsec_{base64.b64encode(secret).decode()}"}


def run(directory, *arguments, status=0, **options):
    done = subprocess.run([PYTHON, *arguments], cwd=directory, env=environment(**options),
                          capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == status, done.stdout + done.stderr
    return done


@pytest.fixture
def _server(database, daemons, directory):
    with (directory / "shop.py").open("a") as shop:
        shop.write(LOSE_THE_CLAIM)
    daemons.start("uvicorn", [PYTHON, "-m", "uvicorn", "--port", str(port("HTTP")), "webhook:app"],
                  port("HTTP"), env=environment())


def order(order_id, title="Dune"):
    return json.dumps({"id": order_id, "title": title, "quantity": 1})


def post(event_id, secret=SECRET, timestamp=None):
    body, timestamp = order(event_id), timestamp or str(int(time.time()))
    digest = hmac.digest(secret, f"{event_id}.{timestamp}.{body}".encode(), "sha256")
    return request("POST", "/orders", body, {
        "Webhook-Id": event_id, "Webhook-Timestamp": timestamp,
        "Webhook-Signature": f"v1,AAAA v1,{base64.b64encode(digest).decode()}"})


def reserved(database):
    return database.value("SELECT sum(reserved) FROM stock")


def test_the_function_is_the_pages():
    """Its imports are at the top of the file."""
    blocking, for_asyncio = (example("docs/sql/python.md", name)
                             for name in ("sqlalchemy", "sqlalchemy-async"))
    imports, _, function = for_asyncio.partition("\n")
    assert (SERVICE / "once.py").read_text().endswith(
        blocking.replace("\n\nId =", f"\n{imports}\n\nId =") + function)


def test_the_webhook_does_not_start_with_an_empty_secret():
    done = run(SERVICE, "-B", "webhook.py", status=1, secret=b"")
    assert "WEBHOOK_SECRET is empty" in done.stderr


def test_its_own_tests_pass_and_leave_nothing(database, directory, form):
    assert "2 passed" in run(directory, "-m", "pytest", "--rootdir=.", "test_shop.py").stdout
    records = "processed" if form == "starter" else "idem_inbox"
    assert database.rows("TABLE stock") == [("Dune", 0)]
    assert database.rows(f"TABLE inbox.{records}") == []


@pytest.mark.usefixtures("_server")
def test_the_webhook_answers_only_after_the_commit(database):
    assert [post("a", secret=b"another"), post("a", timestamp="1"), post("a", timestamp="now"),
            request("POST", "/orders")] == [401] * 4
    database.execute("""
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN RAISE check_violation; END';
        CREATE CONSTRAINT TRIGGER refuse AFTER UPDATE ON stock
            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()""")
    assert (post("a"), reserved(database)) == (500, 0)

    database.execute("DROP TRIGGER refuse ON stock")
    with ThreadPoolExecutor(8) as threads:
        assert set(threads.map(post, sorted("abcdefghij" * 3))) == {204}
    assert reserved(database) == 10


@pytest.mark.usefixtures("_server")
def test_a_message_that_has_lost_its_claim_is_stored_and_not_repeated(database):
    messages = ["lose", "lose-to-a-copy"]
    assert [post(message) for message in messages * 2] == [204] * 4
    assert reserved(database) == 2
    assert database.rows("SELECT message_id, body FROM lost_message ORDER BY 1") == [
        (message, order(message).encode()) for message in messages]


def test_a_batch_reports_its_failures_and_keeps_each_groups_order(database, directory):
    def record(name, body, **attributes):
        return {"messageId": name, "body": body, "attributes": attributes}

    standard = [record("new", order("a")), record("copy", order("a")), record("broken", "{"),
                record("rounded", order(2.0 ** 63)), record("last", order(-7))]
    fifo = [record("failed", order("c", "Emma"), MessageGroupId="1"),
            record("held", order("d"), MessageGroupId="1"),
            record("other", order("e"), MessageGroupId="2")]
    answers = json.loads(run(directory, "-c", RUN_BATCHES, json.dumps([standard, fifo])).stdout)
    assert [[failure["itemIdentifier"] for failure in answer["batchItemFailures"]]
            for answer in answers] == [["broken", "rounded"], ["failed", "held"]]
    assert reserved(database) == 3


@pytest.mark.parametrize("form", ["starter"])
def test_each_call_of_the_job_has_a_transaction_of_its_own(database, directory, server):
    check_maintenance_job(database, server, "inventory", lambda: run(directory, "maintain.py"))
