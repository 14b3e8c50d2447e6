"""Settling many effects while a consumer's dispatcher keeps taking their messages."""
import subprocess
from collections import Counter
from urllib.parse import urlencode

import pytest
from consoles import DATABASE, SANDBOX, sql, value, wait_until
from test_unknown_effects import ALL_TIME, confirm, interrupt, key, last_step, now, run_script

RUNNER = """
import os, sys
from idem_inbox.psycopg import Runner

def email(mail):
    os.write(1, f"{mail.idempotency_key}\\n".encode())

with Runner("", "shop", lambda _tx, _message: None, effects={"email": email}):
    sys.stdin.read()
"""
OUTBOX = "idem_outbox JOIN idem_consumer USING (consumer_id) WHERE name = 'shop'"


def by_script(_operator, log):
    run_script("settle", provider_keys=log, consumer="shop", effect="email", apply="yes",
               log_start="-infinity", log_end=now())


def by_pasting(operator, log):
    page = last_step(operator, {"keys": log.read_text(), **ALL_TIME, "end": now()})
    # On a busy machine, the console can give up waiting for a lock.
    wait_until(lambda: confirm(operator, page).status < 400)


def by_choosing(operator, log):
    answers = {urlencode({"consumer": "shop", "id": f"effect:{each}", "entry": "attempt 1"}): "done"
               for each in log.read_text().split()}
    assert operator.post("/effects", answers).status == 303


def write_log(folder, numbers):
    log = folder / "provider.log"
    log.write_text("".join(f"{key(number)}\n" for number in numbers))
    return log


@pytest.mark.parametrize("settle", [by_script, by_pasting, by_choosing])
def test_effects_are_settled_in_the_order_of_their_messages(operator, tmp_path, settle):
    interrupt(0, 9)
    by_message = sql(
        f"SELECT 'effect:' || (headers #>> '{{$idem_send,idempotency_key}}') FROM {OUTBOX}"
        " ORDER BY id")
    settle(operator, write_log(tmp_path, reversed(range(10))))
    assert by_message == sql(
        "SELECT message_id::text FROM idem_resolution WHERE action = 'done' ORDER BY resolved_at")


@pytest.mark.one_edition
@pytest.mark.parametrize("settle", [by_script, by_pasting])
def test_a_thousand_effects_are_settled_while_the_consumer_runs(operator, tmp_path, settle):
    interrupt(0, 999, has_raised=False)
    log = write_log(tmp_path, (number for number in range(1000) if number % 5))
    sql("SELECT idem_set_schedule('shop', '1 ms', '1 ms'), idem_replay('shop')")
    with (tmp_path / "performed").open("a") as performed, subprocess.Popen(
        [SANDBOX / "debian/bin/python", "-c", RUNNER],
        stdin=subprocess.PIPE, stdout=performed, stderr=subprocess.DEVNULL,
        env={"PGHOST": str(SANDBOX), "PGDATABASE": DATABASE, "PGUSER": "app"},
    ):
        wait_until(lambda: value(f"SELECT count(error) > 10 FROM {OUTBOX}"))
        settle(operator, log)
        wait_until(lambda: value(f"SELECT count(*) = 0 FROM {OUTBOX}"))

    calls = (log.read_text() + (tmp_path / "performed").read_text()).split()
    assert Counter(calls) == Counter(map(key, range(1000)))
    # A session reports its deadlocks at the latest when it ends.
    wait_until(lambda: not sql("SELECT pid FROM pg_stat_activity WHERE usename IN ('app', 'ops')"))
    assert value("SELECT deadlocks FROM pg_stat_database WHERE datname = %s", DATABASE) == 0
