"""The examples' mailer loses its connections, and an operator follows side-effects.md."""
import json
import re
import shutil
import socketserver
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from consoles import DATABASE, SANDBOX, TOP, connect, sql, value, wait_until

ORDERS = range(12)
UNKNOWN = "SELECT count(*) FROM idem_attention WHERE consumer = 'confirmations' AND reason = %s"
IS_WAITING = """SELECT count(*) > 0 FROM pg_stat_activity
                WHERE usename = 'ops' AND wait_event_type = 'Lock'"""
TAKE_OVER = """SELECT idem_takeover('effect:' || (headers #>> '{$idem_send,idempotency_key}'),
                                    'confirmations', '0')
               FROM idem_outbox WHERE message_id = 'order-0'"""
UNSENT = "SELECT unsent FROM idem_backlog WHERE consumer = 'confirmations'"

RUNNER = """
import sys, types
from idem_inbox import Effect, Message
from idem_inbox.psycopg import Runner

sys.modules["idem_inbox.rabbitmq"] = types.SimpleNamespace(consume=lambda *_, **__: None)
exec(sys.argv[2])
effect = Effect(send_mail, lease=3)
with Runner("", "confirmations", confirm, effects={"email": effect}) as runner:
    for order in range(int(sys.argv[1])):
        runner.handle(Message(f"order-{order}", b"%d@example.org" % order))
    sys.stdin.read()
"""


def example(name):
    return subprocess.run([TOP / "test/support/example", "docs/packages/side-effects.md", name],
                          cwd=TOP, capture_output=True, text=True, check=True).stdout


class Session(socketserver.StreamRequestHandler):
    """During the outage it accepts two orders in three, and hangs up without saying which."""

    def handle(self):
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line.lower().startswith(b"rcpt"):
                order = int(re.search(rb"<(\d+)@", line)[1])
            elif line.lower().startswith(b"data"):
                self.wfile.write(b"354 go on\r\n")
                text = b"".join(iter(self.rfile.readline, b".\r\n")).decode()
                if order % 3 or not self.server.is_down:
                    self.server.log.append((order, re.match(r"Message-ID: (\S+)", text)[1]))
                if self.server.is_down:
                    return
            self.wfile.write(b"221 bye\r\n" if line.lower().startswith(b"quit") else b"250 ok\r\n")


@pytest.fixture
def provider(incident):
    """It is up again, and the runner is still running."""
    sql("SELECT idem_register('confirmations', owner => 'consumers')")
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Session) as server:
        server.log, server.is_down = [], True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with subprocess.Popen(
            [SANDBOX / "debian/bin/python", "-c", RUNNER, str(len(ORDERS)),
             example("mailer")],
            stdin=subprocess.PIPE, stderr=subprocess.DEVNULL,
            env={"PGHOST": str(SANDBOX), "PGDATABASE": DATABASE, "PGUSER": "app", "AMQP_URL": "",
                 "SMTP_HOST": f"127.0.0.1:{server.server_address[1]}"},
        ):
            wait_until(lambda: value(UNKNOWN, "lease ran out") == len(ORDERS))
            server.is_down = False
            yield server
        server.shutdown()


def test_each_email_arrives_once(provider, tmp_path):
    def settle(start, end):
        """How many are done, redone, left, skipped and out of scope."""
        times = iter([start, end])
        command = re.sub(r"'2030[^']*'", lambda _: f"'{next(times)}'", example("settle-many"))
        command = command.strip().replace("-d shop", f"-d {DATABASE} -U ops -v apply=yes")
        output = subprocess.check_output(["sh", "-c", command], cwd=tmp_path, text=True)
        return [int(count) for count in re.findall(r"(?m)\| +(\d+)$", output)]

    shutil.copy(TOP / "restore/idem_inbox_settle.sql", tmp_path)
    # This provider knows neither of another effect, nor of keys that are not UUIDs.
    for name, key in [("payment", "00000000-0000-0000-0000-000000000000"), ("email", "own-key")]:
        sql("""SELECT idem_begin(%s::text, 'confirmations', lease => '0'), idem_unsent_fail(
                          idem_enqueue_text('confirmations', %s, '', %s), 'no answer', false)""",
            f"effect:{key}", name, json.dumps({"$idem_send": {"idempotency_key": key}}))
    rows = "".join(f'{order};"{mail_id.upper()}"\r\n' for order, mail_id in provider.log)
    (tmp_path / "provider.log").write_text(f"Order;Message-ID\r\n{rows}", "utf-8-sig")
    saved_at = value("SELECT clock_timestamp()")

    sql(TAKE_OVER)  # after the log was saved
    assert settle("", "") == [8, 0, 4, 0, 2]
    assert settle(saved_at, value("SELECT clock_timestamp()")) == [0, 0, 4, 0, 2]
    assert settle("-infinity", saved_at) == [0, 3, 1, 0, 2]

    # No log can cover an attempt that begins while the script runs.
    with ThreadPoolExecutor() as pool, connect() as runner:
        runner.execute(TAKE_OVER)
        counts = pool.submit(settle, "-infinity", value("SELECT clock_timestamp()"))
        wait_until(lambda: value(IS_WAITING))
    assert counts.result() == [0, 0, 0, 1, 2]
    assert settle("-infinity", value("SELECT clock_timestamp()")) == [0, 1, 0, 0, 2]

    wait_until(lambda: value(UNSENT) == 2)
    assert Counter(order for order, _ in provider.log) == Counter(ORDERS)
    assert value(UNKNOWN, "lease ran out") == 2
