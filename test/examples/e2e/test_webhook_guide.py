"""Stripe's receivers in docs/packages/webhooks.md and examples/, frozen after every request."""
import hmac
import json
import os
import signal
import subprocess
import time

import pytest
from databases import administer, connect
from idem_inbox import Message
from idem_inbox.psycopg import Runner, install
from managed import hand_over, request
from manual import example
from programs import PYTHON, cases, dotnet
from settings import TOP, port
from waiting import TIMEOUT, wait_until

PAGE = "docs/packages/webhooks.md"
SECRET = "whsec_test"
COMMANDS = {
    "python": [PYTHON, "-m", "waitress", f"--listen=127.0.0.1:{port('HTTP')}", "receiver:app"],
    "node": ["node", TOP / "examples/node/stripe_webhook.mjs"],
    "dotnet": [*dotnet("receiver"), "--urls", f"http://127.0.0.1:{port('HTTP')}"],
}


class Host:
    def __init__(self, process):
        self._process = process

    def invoke(self, *arguments):
        self._process.send_signal(signal.SIGCONT)
        try:
            return request(*arguments)
        finally:
            self._process.send_signal(signal.SIGSTOP)

    def post(self, invoice, pending=1, secret=SECRET, seconds=None, event=None):
        body = json.dumps({"id": event or f"evt_{invoice}", "type": "invoice.paid",
                           "pending_webhooks": pending, "data": {"object": {"id": invoice}}})
        seconds = seconds or int(time.time())
        digest = hmac.digest(secret.encode(), f"{seconds}.{body}".encode(), "sha256").hex()
        return self.invoke("POST", "/webhook", body,
                           {"Stripe-Signature": f"t={seconds},v1=00,v1={digest}"})

    def deliver(self, invoice, **options):
        """Tries again as a provider does, because a busy machine can exceed the time limit."""
        wait_until(lambda: self.post(invoice, **options) == 204, f"{invoice} is accepted")

    def cron(self, secret="cron"):
        return self.invoke("GET", "/cron", None, {"Authorization": f"Bearer {secret}"})


@pytest.fixture
def database(create_database):
    database = create_database(edition=None)
    with connect(user=hand_over(database)) as owner:
        install(owner, "inbox")
        owner.execute(example(PAGE, "setup"))
    return database


@pytest.fixture
def environment(database, directory):
    (directory / "receiver.py").write_text((TOP / "examples/python/stripe_webhook.py").read_text())
    role = database.info.dbname
    return dict(
        os.environ, WEBHOOK_SECRET=SECRET, CRON_SECRET="cron", PGUSER=role, HOST="127.0.0.1",
        PORT=str(port("HTTP")), ConnectionStrings__Shop=f"{os.environ['NPGSQL']};Username={role}")


@pytest.fixture(params=cases(COMMANDS))
def host(request, environment, daemons):
    return Host(daemons.start("receiver", COMMANDS[request.param], port("HTTP"), env=environment))


@pytest.mark.parametrize("language", cases(COMMANDS))
@pytest.mark.parametrize("secret", ["WEBHOOK_SECRET", "CRON_SECRET"])
def test_a_receiver_does_not_start_with_an_empty_secret(language, secret, environment, directory):
    """Anybody can sign with one."""
    done = subprocess.run(COMMANDS[language], cwd=directory, env=environment | {secret: ""},
                          capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode != 0
    assert secret in done.stderr


def test_each_signed_event_takes_effect_once(host, database):
    def await_payments(*invoices):
        def are_recorded():
            database.execute("SELECT inbox.idem_age('11 min')")
            return host.cron() == 200 and database.value(
                "SELECT array_agg(invoice ORDER BY invoice) FROM payment") == list(invoices)

        wait_until(are_recorded, f"the payments are {invoices}")

    assert [host.post("forged", secret="another"), host.post("old", seconds=1),
            host.post("odd", seconds="now"), host.invoke("POST", "/webhook"),
            host.cron("another")] == [401] * 5

    host.deliver("a", pending=2)
    host.deliver("a", pending=1)
    host.deliver("a", event="evt_same_change")
    await_payments("a")

    # The handler fails, and only the cron can retry it.
    database.execute("ALTER TABLE payment RENAME TO hidden")
    host.deliver("b")
    database.execute("ALTER TABLE hidden RENAME TO payment")
    assert database.value("SELECT count(*) FROM payment") == 1
    await_payments("a", "b")

    name = database.info.dbname
    administer(f"ALTER DATABASE {name} ALLOW_CONNECTIONS false")
    database.execute("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                     " WHERE usename = %s", [name])
    assert host.post("c") == 500
    administer(f"ALTER DATABASE {name} ALLOW_CONNECTIONS true")
    host.deliver("c")
    await_payments("a", "b", "c")
    assert database.rows("SELECT * FROM inbox.idem_attention") == []

    # Stripe's latest resend is a duplicate. Only the inbox can tell, because the row is gone.
    database.execute("DELETE FROM payment WHERE invoice = 'a'")
    database.execute("SELECT inbox.idem_age('30 days')")
    database.execute("SELECT inbox.idem_maintain()")
    host.deliver("a")
    await_payments("b", "c")


def test_the_cron_removes_old_records(host, database):
    host.deliver("a")
    database.execute("SELECT inbox.idem_age('1 year')")
    wait_until(lambda: host.cron() == 200 and not database.rows("SELECT FROM inbox.idem_inbox"),
               "the record is gone")


@pytest.mark.parametrize(("is_lengthened", "retries"), [(False, 1), (True, 7)])
def test_a_daily_cron_allows_few_retries(database, is_lengthened, retries):
    tries = []

    def fail(_tx, message):
        tries.append(message.id)
        raise TimeoutError

    if is_lengthened:
        database.execute(example(PAGE, "daily-cron"))
    with Runner("", "webhooks", fail, polling=False) as runner:
        runner.handle(Message("evt_a", b""))
        for _ in range(10):
            database.execute("SELECT inbox.idem_age('24 hours')")
            assert runner.run_due(600)
    assert len(tries) == 1 + retries
