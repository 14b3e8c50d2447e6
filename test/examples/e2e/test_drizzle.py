"""examples/drizzle, set up as its main.ts says, with two roles and behind PgBouncer."""
import base64
import hmac
import json
import os
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import rabbit
from databases import connect
from guides import PRODUCTION, form_sql
from managed import hand_over, request
from manual import example
from settings import EDITION, EXAMPLES, SANDBOX, port
from waiting import TIMEOUT, eventually, wait_until

EXAMPLE = EXAMPLES / "drizzle"
MAIN = ["node", EXAMPLE / "dist/main.js"]
KEY = b"the test's secret"
ORDER = json.dumps({"title": "Dune", "quantity": 2})


def run_script(name):
    """Runs one of package.json's, without the seconds that npm takes to start."""
    command = json.loads((EXAMPLE / "package.json").read_text())["scripts"][name]
    path = f"{SANDBOX}/node_modules/.bin:{os.environ['PATH']}"
    return subprocess.run(["sh", "-c", command], cwd=EXAMPLE, env=os.environ | {"PATH": path},
                          text=True, stdout=subprocess.PIPE, timeout=TIMEOUT)


@pytest.fixture(scope="module", autouse=True)
def _build():
    done = run_script("build")
    assert done.returncode == 0, done.stdout


@pytest.fixture(params=sorted({"starter", "portable", EDITION}))
def form(request):
    return request.param


@pytest.fixture
def database(form, create_database, daemons, monkeypatch):
    database = create_database(edition=None)
    owner = hand_over(database)
    app = f"{owner}_app"
    database.execute(f"CREATE ROLE {app} LOGIN")
    grant = example(PRODUCTION, "grant-starter" if form == "starter" else "application")
    with connect(user=owner) as session:
        installer = database if form == "extension" else session
        for consumer in "inventory", "cancellations":
            installer.execute(form_sql(form).replace("inventory", consumer))
        installer.execute(re.sub(r"\bapp\b", app, grant))
        session.execute(re.sub(r"\bapp\b", app, (EXAMPLE / "tables.sql").read_text()))
        session.execute("INSERT INTO stock VALUES ('Dune', 0)")
    daemons.start_pgbouncer(user=app)
    monkeypatch.setenv("DATABASE_URL", f"postgres://{app}@127.0.0.1:{port('BOUNCER')}/{owner}")
    return database


@pytest.fixture
def start_service(database, channel, daemons):
    variables = {"PORT": str(port("HTTP")),
                 "WEBHOOK_SECRET": "whsec_" + base64.b64encode(KEY).decode()}
    return lambda: daemons.start("service", MAIN, port("HTTP"), env=os.environ | variables)


def post(event, body=ORDER, key=KEY, age=0):
    seconds = str(int(time.time()) - age)
    digest = hmac.digest(key, f"{event}.{seconds}.{body}".encode(), "sha256")
    return request("POST", "/cancellations", body, {
        "Webhook-Id": event, "Webhook-Timestamp": seconds,
        "Webhook-Signature": b"v1," + base64.b64encode(digest)})


def reserved(database):
    return database.value("SELECT reserved FROM stock WHERE title = 'Dune'")


def waiting_sessions(database):
    return database.rows(
        "SELECT pid FROM pg_locks WHERE relation = 'stock'::regclass AND NOT granted")


def test_its_own_tests_pass(database):
    done = run_script("test")
    assert (done.returncode, re.findall(r"pass (\d+)", done.stdout)) == (0, ["3"]), done.stdout


@pytest.mark.parametrize("secret", [None, "", "whsec_"])
def test_it_does_not_start_without_a_secret(secret):
    nowhere = f"127.0.0.1:{port('HTTP')}"
    variables = {"PATH": os.environ["PATH"], "AMQP_URL": f"amqp://{nowhere}",
                 "DATABASE_URL": f"postgres://{nowhere}"}
    if secret is not None:
        variables["WEBHOOK_SECRET"] = secret
    done = subprocess.run(MAIN, env=variables, text=True, capture_output=True, timeout=TIMEOUT)
    assert (done.returncode, "Error: the signing secret is empty" in done.stderr) == (1, True)


def test_the_webhook_answers_after_the_commit(start_service, database):
    start_service()
    assert (post("a", key=b"another"), post("a", age=600), post("a", "null")) == (401, 401, 400)
    assert request("POST", "/cancellations", headers={"Content-Length": "1000001"}) == 413
    database.execute("""
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN RAISE no_data_found; END';
        CREATE CONSTRAINT TRIGGER refuse AFTER UPDATE ON stock
            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()""")
    assert (post("a"), reserved(database)) == (500, 0)
    database.execute("DROP TRIGGER refuse ON stock")
    with ThreadPoolExecutor(6) as threads:
        assert set(threads.map(post, ["a", "b"] * 6)) == {204}
    assert reserved(database) == -4


def test_each_order_takes_effect_once_on_a_bad_day(start_service, database, channel):
    service = start_service()
    # A handler loses its connection. Then the service is killed in a handler's transaction.
    with database.transaction():
        database.execute("LOCK TABLE stock")
        rabbit.publish(channel, "orders", "a", ORDER)
        wait_until(lambda: waiting_sessions(database), "the handler waits")
        database.execute("SELECT pg_terminate_backend(%s, 60000)", waiting_sessions(database)[0])
        wait_until(lambda: waiting_sessions(database), "the redelivery waits")
        assert service.poll() is None
        service.kill()
        service.wait()
    for message, body in [*[(each, ORDER) for each in "abab"], (None, ORDER), (b"\xff", ORDER),
                          ("malformed", "{")]:
        rabbit.publish(channel, "orders", message, body)
    service = start_service()
    eventually(rabbit.queues, {"orders": 0, "orders.dead": 3})
    assert reserved(database) == 4

    channel.queue_delete("orders")
    assert service.wait(TIMEOUT) == 1


def test_it_removes_old_records(start_service, database, form):
    table = "processed" if form == "starter" else "idem_inbox"
    with database.transaction():
        database.execute("SELECT inbox.idem_claim('old', 'inventory')")
        database.execute("SELECT inbox.idem_complete('old', 'inventory')")
    database.execute("UPDATE inbox.processed SET claimed_at = now() - interval '1 year'"
                     if form == "starter" else "SELECT inbox.idem_age('1 year')")
    start_service()
    eventually(lambda: database.value(f"SELECT count(*) FROM inbox.{table}"), 0)
