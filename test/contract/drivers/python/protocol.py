"""What the drivers for threads and for asyncio share. ../../README.md describes the protocol."""
import asyncio
import itertools
import json
import logging
import threading
from base64 import b64decode, b64encode

from idem_inbox import InvalidMessage, Message, RetryLater, RunnerStopped, UnstorableMessage

POOL_SIZE = 30
# As the manual advises: psycopg's pools connect in the background, out of the runner's reach.
POOLED = {"connect_timeout": 5}
OUTCOMES = {RunnerStopped: "stopped", UnstorableMessage: "unstorable",
            asyncio.CancelledError: "cancelled"}

mailboxes = {}  # the steps for each running callback, by its key
_keys = itertools.count(1)
_writing = threading.Lock()


def emit(event, **fields):
    with _writing:
        print(json.dumps({"event": event, **fields}), flush=True)


def reply(request, value):
    emit("reply", call=request["call"], outcome="returned", value=value)


def reply_error(request, error):
    emit("reply", call=request["call"], outcome=OUTCOMES.get(type(error), "raised"),
         value=f"{type(error).__name__}: {error}")


def announce(message, mailbox):
    """Tells the suite that the handler or the publisher was called."""
    key = next(_keys)
    mailboxes[key] = mailbox
    fields = {"key": key, "id": message.id, "headers": dict(message.headers or {}),
              "body": None if message.body is None else b64encode(message.body).decode()}
    if isinstance(message, Message):
        emit("try", try_number=message.try_number, **fields)
    else:
        emit("publish", destination=message.destination, **fields)


def body_of(request):
    return None if request["body"] is None else b64decode(request["body"])


def message_of(request):
    return Message(request["id"], body_of(request), headers=request["headers"],
                   redelivered=request["redelivered"])


def error_of(step, last_error):
    text = step["text"]
    error = {"last": last_error, "error": RuntimeError(text), "invalid": InvalidMessage(text),
             "later": RetryLater(text, after=step["after"]),
             "unicode": UnicodeError(text)}[step["kind"]]
    if step["within"] == "group":
        return ExceptionGroup("several", [error])
    if step["within"] == "cause":
        outer = RuntimeError("outer")
        outer.__cause__ = error
        return outer
    return error


class _Log(logging.Handler):
    def emit(self, record):
        emit("log", level=record.levelname.lower(), text=record.getMessage())


logging.getLogger("idem_inbox").addHandler(_Log())
