"""What the drivers for threads and for asyncio share. ../../README.md describes the protocol."""
import asyncio
import itertools
import json
import logging
import threading
from base64 import b64decode, b64encode
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial

import idem_inbox
from idem_inbox import InvalidMessage, Message, RetryLater, RunnerStopped, UnstorableMessage

POOL_SIZE = 30
SCHEMA = "In box"  # which an own loop does not find by itself
# As the manual advises: psycopg's pools connect in the background, out of the runner's reach.
POOLED = {"connect_timeout": 5}
OUTCOMES = {RunnerStopped: "stopped", UnstorableMessage: "unstorable",
            asyncio.CancelledError: "cancelled"}

mailboxes = {}  # the steps for each running callback, by its key
context = ContextVar("context", default=None)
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


def enter_context(request):
    """For a request that has a thread or a task of its own."""
    if "context" in request:
        context.set(request["context"])


def announce(event, mailbox, fields):
    """Tells the suite that a callback was called."""
    key = next(_keys)
    mailboxes[key] = mailbox
    emit(event, key=key, context=context.get(), **fields)


def describe(message):
    fields = {"id": message.id, "headers": dict(message.headers or {}),
              "body": None if message.body is None else b64encode(message.body).decode()}
    properties = message.properties
    fields["properties"] = vars(properties) | {
        "timestamp": properties.timestamp and round(properties.timestamp.timestamp() * 1000),
        "key": None if properties.key is None else b64encode(properties.key).decode()}
    if isinstance(message, Message):
        return fields | {"try_number": message.try_number, "message_key": message.key}
    return fields | {"destination": message.destination,
                     "idempotency_key": message.idempotency_key}


def describe_try(result):
    return {"outcome": result.outcome, "sent": list(map(describe, result.sent))}


def _find(header, message):
    if (value := message.headers.get(header)) == "throw":
        raise RuntimeError("cannot find it")
    return value


def options_of(request, on_outgoing):
    """on_outgoing takes an event's name and an outgoing message."""
    options = dict(request["options"])
    if request["publishes"]:
        options["publish"] = partial(on_outgoing, "publish")
    for name in ("find_id", "find_key"):
        if request.get(name):
            options[name] = partial(_find, request[name])
    for name, given in (request.get("effects") or {}).items():
        effect = partial(on_outgoing, "perform")
        if given:
            was_done = partial(on_outgoing, "was_done") if given.get("was_done") else None
            effect = idem_inbox.Effect(effect, **given | {"was_done": was_done})
        options.setdefault("effects", {})[name] = effect
    return options


def use_member(runner, request):
    """Performs a request that is the same for threads and for asyncio."""
    match request["do"]:
        case "slots":
            return runner.slots
        case "add_source_topics":
            return runner.add_source_topics(request["topics"])
        case "status":
            return vars(runner.status())
        case "outbox_metrics":
            return asdict(runner.outbox_metrics())
        case "report":
            errors = [ConnectionError("broker is away")] if request["what"] == "error" else []
            report = getattr(runner, f"report_source_{request['what']}")
            return report(*errors, request.get("source", ""))
        case unknown:
            raise NotImplementedError(unknown)


def start_options(request):
    return {"wait": request["wait"]} if "wait" in request else {}


def _properties_option(request):
    if request.get("properties") is None:
        return {}
    members = dict(request["properties"])
    if members.get("timestamp") is not None:
        members["timestamp"] = datetime.fromtimestamp(members["timestamp"] / 1000, UTC)
    if members.get("key") is not None:
        members["key"] = b64decode(members["key"])
    return {"properties": idem_inbox.Properties(**members)}


def outgoing_of(step):
    """Returns the arguments of send() that describe the message."""
    return {"destination": step.get("destination", "out"), "body": body_of(step),
            "headers": step["headers"], **_properties_option(step)}


def body_of(request):
    return None if request["body"] is None else b64decode(request["body"])


def message_of(request):
    options = _properties_option(request)
    if (key := request.get("message_key")) is not None:
        options["key"] = b64decode(key["base64"]) if isinstance(key, dict) else key
    return Message(request["id"], body_of(request), headers=request["headers"],
                   redelivered=request.get("redelivered", False), **options)


def value_of(step):
    return RuntimeError(step["error"]) if "error" in step else step.get("value")


def action_result(request):
    if request.get("fails"):
        raise RuntimeError("planned failure")
    return request.get("returns")


def spoil_commit(session):
    """Has a listener of this session's connection ignore an error just before the COMMIT."""
    from sqlalchemy import event

    def ignore_error(connection):
        with suppress(Exception):
            connection.connection.cursor().execute("SELECT 1 / 0")

    event.listen(session.connection(), "commit", ignore_error)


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
logging.getLogger("idem_inbox").setLevel(logging.INFO)
