"""Tells the operator what became of a message."""
import logging

from ._errors import describe, sqlstate
from ._messages import Message, Position, Result, label_of

log = logging.getLogger("idem_inbox")

MISSING = ("42883", "3F000", "42704")  # a function, a schema, a type


def remedy(error: Exception) -> str:
    """The server's own hint is part of the error's text, but it knows none for a missing inbox."""
    state, text = sqlstate(error), str(error)
    if state in MISSING and "idem_" in text and "does not exist" in text:
        return ". Install the inbox, or pass its schema as schema=..."
    if state == "42501" and "idem_" in text:
        return ". Run idem_grant() for this role."
    return ""


def log_result(consumer: str, message: Message | Position, result: Result) -> None:
    error = result.error
    log.log(logging.WARNING if result.verdict == "retry" else logging.ERROR,
            "consumer %a, message %.200a: %s (%s)%s", consumer, label_of(message), result.verdict,
            describe(error) if error else result.outcome, remedy(error) if error else "",
            exc_info=error)
