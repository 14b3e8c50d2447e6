"""The Python package's consumer. ../trial.py describes the handler."""
import json
import os
import signal
import sys
import threading
from urllib.request import urlopen

from idem_inbox.psycopg import Runner
from idem_inbox.rabbitmq import consume

queue = sys.argv[1]


def handle(tx, message):
    tx.execute("INSERT INTO effect VALUES (%s, %s)", [queue, message.id])
    runner.send(tx, message, f"{queue}.out", message.id)
    body = json.loads(message.body)
    if "call" in body:
        urlopen(body["call"]).close()
    match body.get("then"):
        case "fail":
            raise LookupError("no such tenant")
        case "crash":
            os.kill(os.getpid(), signal.SIGKILL)
        case "hang":
            threading.Event().wait()


limit = os.environ.get("TIME_LIMIT")
options = {"time_limit": float(limit), "grace": float(limit)} if limit else {}
runner = Runner("", queue, handle, **options)
consume(os.environ["AMQP_URL"], queue, runner)
