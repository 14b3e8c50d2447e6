"""handle.py MESSAGES: handles that many, and prints the milliseconds until the first was done."""
import os
import sys
import time
import uuid
from typing import Any

import psycopg
from idem_inbox import Delivered, Message
from idem_inbox.psycopg import Runner


def record(tx: psycopg.Connection[Any], message: Delivered) -> None:
    tx.execute("INSERT INTO payment VALUES (%s)", [message.id])


began = time.monotonic()
runner = Runner("", "webhooks", record, polling=False)
for number in range(int(sys.argv[1])):
    runner.handle(Message(uuid.uuid4(), b"{}"))
    if number == 0:
        print((time.monotonic() - began) * 1000, flush=True)
os._exit(0)  # a host that freezes the process does not stop the runner either
