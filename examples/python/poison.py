"""Decides when a failing message is dead-lettered. Copy it with the consumer.

Attempts are counted here because idem_failures() only counts rolled-back
claims: a message that cannot be decoded or fingerprinted is never claimed.
"""
import hashlib
import sys
import time
from collections.abc import Callable
from typing import Any, TypeVar

import psycopg

ATTEMPTS = 3
PAUSE = 0.2  # seconds, multiplied by the number of failures

# SQLSTATE prefixes. Remove 23 if a message may arrive before one it refers to.
INVALID = ("22", "23", "54", "ID005")
# The server, the schema or another transaction is at fault, not the message.
OUTAGE = ("08", "0A", "25006", "26", "3F", "40", "42", "53", "55", "57P", "58", "XX",
          "ID002", "ID003", "ID004")

Result = TypeVar("Result")


class PoisonError(Exception):
    """The message cannot be processed and must be dead-lettered."""


def text(value: object) -> str:
    """Decodes strictly: replacing bad bytes could make two ids equal."""
    if isinstance(value, bytes | memoryview):
        try:
            value = bytes(value).decode()
        except UnicodeDecodeError as error:
            raise PoisonError(str(error)) from error
    if not isinstance(value, str) or "\0" in value:
        raise PoisonError("the id or body is missing, or is not text")
    return value


def sqlstate(error: Exception) -> str:
    return (error.sqlstate or "") if isinstance(error, psycopg.Error) else ""


def is_outage(error: Exception) -> bool:
    if state := sqlstate(error):
        return state.startswith(OUTAGE)
    return isinstance(error, psycopg.OperationalError | psycopg.InterfaceError | OSError)


def retry(process: Callable[..., Result], *arguments: object) -> Result:
    """Calls process until it succeeds, or raises PoisonError.

    An outage is raised unchanged. It ends the consumer, and the broker redelivers.
    """
    failures = 0
    while True:
        try:
            return process(*arguments)
        except Exception as error:
            if is_outage(error):
                raise
            failures += 1
            print(f"attempt {failures} failed: {error!r}", file=sys.stderr)
            invalid = isinstance(error, PoisonError) or sqlstate(error).startswith(INVALID)
            if invalid or failures == ATTEMPTS:
                raise PoisonError(ascii(error)) from error
        time.sleep(PAUSE * failures)


def record(database: psycopg.Connection[Any], consumer: str, message_id: object,
           body: bytes | None, reason: str) -> None:
    """Lists a message in idem_attention, for brokers without a dead-letter queue.

    decode(payload #>> '{}', 'escape') returns the original body.
    """
    query = "SELECT idem_dead(%s, %s, %s, to_jsonb(encode(%s, 'escape')))"
    try:
        [[recorded]] = database.execute(query, (text(message_id), consumer, reason, body))
        if recorded:
            return
    except (PoisonError, psycopg.DataError):
        pass
    # The id is invalid or already has a record, so use a digest instead.
    reason = f"id {message_id!a}: {reason}"
    digest = hashlib.sha256(reason.encode() + (body or b"")).hexdigest()
    database.execute(query, (digest, consumer, reason, body))
