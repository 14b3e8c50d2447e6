"""Runs a consumer or the console until it has either worked or complained.

The servers' certificate is for localhost, so 127.0.0.1 is the same server under a wrong name.
The current directory holds the certificates.
"""
import os
import re
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

import pika
import psycopg
from waiting import becomes_true

EXAMPLES = Path(__file__).parents[3] / "examples"
PLAIN_BROKER = f"amqp://127.0.0.1:{os.environ['AMQP_PORT']}"
CONSUMERS = {
    "python": [sys.executable, EXAMPLES / "python/consumer.py"],
    "node": ["node", EXAMPLES / "node/consumer.js"],
}
if Path("dotnet/Consumer").exists():
    CONSUMERS["dotnet"] = ["dotnet", "dotnet/Consumer/Consumer.dll"]


def run(command, variables, success):
    """Returns what success() makes of the output, or else "refused: " and the output."""
    def has_result():
        nonlocal result, output
        has_ended = process.poll() is not None
        output = Path(log.name).read_text()
        result = success(output)
        if not result and (has_ended or re.search(r"(waiting for|reconnecting to) .*\n", output)):
            result = f"refused: {output}"
        return result

    result = output = None
    environment = os.environ | {"PGHOST": "localhost", "AMQP_URL": PLAIN_BROKER} | variables
    with (tempfile.NamedTemporaryFile() as log,
          subprocess.Popen(command, env=environment, stdout=log, stderr=log) as process):
        try:
            assert becomes_true(has_result), output
            return result
        finally:
            process.kill()


def consume(language, **variables):
    """If a message is processed, returns "encrypted" or "plain" for the database's connection."""
    queue = str(uuid.uuid4())
    with pika.BlockingConnection(pika.URLParameters(PLAIN_BROKER)) as broker:
        channel = broker.channel()
        channel.queue_declare(queue)
        channel.basic_publish("", queue, '{"data": {"order_id": 1, "title": "Dune", "copies": 1}}',
                              pika.BasicProperties(message_id="order-1"))

    with psycopg.connect(port=variables.get("PGPORT"), autocommit=True) as database:
        database.execute("SELECT idem_register(%s, owner => 'consumers')", [queue])

        def transport(_output):
            query = "SELECT min(transport) FROM reservation WHERE consumer = %s"
            return database.execute(query, [queue]).fetchone()[0]

        return run([*CONSUMERS[language], queue], variables, transport)


def console(**variables):
    return run([sys.executable, "-m", "idem_inbox", "console"], variables,
               lambda output: "The console is at" in output and "started")


def assert_refused(result, reason):
    assert result.startswith("refused: ") and re.search(reason, result), result
