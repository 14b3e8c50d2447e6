"""Decides whether an error is the message's fault."""
from collections.abc import Iterator
from typing import Literal

CONFLICT = ("40001", "40P01")
INVALID = ("22", "54")
# The server, the schema or another transaction is at fault.
OUTAGE = ("08", "0A", "25006", "26", "3F", "40", "42", "53", "55", "57P", "58", "XX")
NO_COMMIT = "a handler must not commit or roll back"


class InvalidMessage(Exception):
    """Raise it to dead-letter the message without further attempts."""


class RetryLater(Exception):
    """Raise it to have the message redelivered without counting a failure."""


class UsageError(RuntimeError):
    """A mistake that would affect every message. It is raised instead of becoming a verdict."""


class TransactionEnded(RuntimeError):
    """The handler committed or rolled back, so part of its work may have taken effect."""


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(10):  # a chain can be circular
        if error is None:
            return
        yield error
        error = error.__cause__


def sqlstate(error: Exception) -> str:
    """Django and SQLAlchemy wrap the driver's error."""
    for cause in _causes(error):
        if state := getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None):
            return str(state)
    return ""


def is_refused_commit(error: Exception) -> bool:
    """Refused by Statements.forbid_commit, psycopg or Django. None has an error of its own."""
    if state := sqlstate(error):
        return state == "42704" and NO_COMMIT in str(error)
    return (type(error).__name__ in ("ProgrammingError", "TransactionManagementError")
            and str(error).startswith(("Explicit ", "This is forbidden when")))


def classify(error: Exception) -> Literal["invalid", "later", "outage", "failure"]:
    if isinstance(error, InvalidMessage | UnicodeError | TransactionEnded):
        return "invalid"
    if isinstance(error, RetryLater):
        return "later"
    if state := sqlstate(error):
        if state.startswith(INVALID):
            return "invalid"
        return "outage" if state.startswith(OUTAGE) else "failure"
    # By name, because each DB-API module defines its own.
    names = {kind.__name__ for cause in _causes(error) for kind in type(cause).__mro__}
    return "outage" if names & {"OperationalError", "InterfaceError"} else "failure"
