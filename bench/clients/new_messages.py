"""Has new messages claimed one at a time, for runner_instructions.sh.

    new_messages.py CONSUMER COUNT sql STATEMENT
    new_messages.py CONSUMER COUNT driver COMMAND...    a driver of the contract suite
"""
import json
import sys
from base64 import b64encode
from subprocess import PIPE, Popen
from uuid import uuid4

import psycopg

BODY = b'{"order_id": 1042, "title": "Dune", "copies": 2}'


def with_sql(consumer: str, count: int, statement: str) -> None:
    with psycopg.connect(autocommit=True, prepare_threshold=0) as connection:
        for _ in range(count):
            connection.pgconn.exec_(b"BEGIN")
            connection.execute(statement, {"id": str(uuid4()), "consumer": consumer, "body": BODY})
            connection.pgconn.exec_(b"COMMIT")


def call(driver: Popen[str], action: str, **fields: object) -> None:
    """Waits for the reply, and lets a handler return at once."""
    assert driver.stdout
    print(json.dumps({"call": 1, "do": action, **fields}), file=driver.stdin, flush=True)
    while (event := json.loads(driver.stdout.readline()))["event"] != "reply":
        if event["event"] == "try":
            step = {"call": 2, "do": "return", "key": event["key"]}
            print(json.dumps(step), file=driver.stdin, flush=True)
    assert event["outcome"] == "returned", event


def with_driver(consumer: str, count: int, command: list[str]) -> None:
    with Popen(command, stdin=PIPE, stdout=PIPE, text=True) as driver:
        call(driver, "create", consumer=consumer, options={}, pool={}, publishes=False)
        call(driver, "start")
        for _ in range(count):
            call(driver, "handle", id=str(uuid4()), body=b64encode(BODY).decode(), headers={},
                 redelivered=False)
        call(driver, "stop")


if sys.argv[3] == "sql":
    with_sql(sys.argv[1], int(sys.argv[2]), sys.argv[4])
else:
    with_driver(sys.argv[1], int(sys.argv[2]), sys.argv[4:])
