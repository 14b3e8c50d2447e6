"""Reads the answer to psycopg 3's COMMIT, for which it has no public way.

The server answers the COMMIT of a failed transaction with ROLLBACK, and psycopg reports success. No
earlier check is enough, because a leftover task or thread may get the connection's lock in between.

This does not import psycopg, which SQLAlchemy's users may lack.
"""
from collections.abc import Generator
from types import MethodType
from typing import Any

from ..messages.errors import COMMIT_ROLLED_BACK, TransactionAborted
from ..messages.log import log_unsupported

SENDER = "_exec_command"  # the method through which commit() and transaction() send COMMIT


def _send(connection: Any, command: object, *more: Any, **options: Any) -> Generator[Any, Any, Any]:
    is_commit = command == b"COMMIT"
    if is_commit:  # before a pool can lend the connection again
        vars(connection).pop(SENDER, None)
    result = yield from getattr(type(connection), SENDER)(connection, command, *more, **options)
    if is_commit and result is not None and result.command_status == b"ROLLBACK":
        raise TransactionAborted(COMMIT_ROLLED_BACK)
    return result


class CommitCheck:
    """Encloses a COMMIT, and makes it raise if it rolls back. Call watch() once the work has ended.

    Enclose the return to a pool too, which commits if the transaction block was a savepoint.
    """

    _sender: Any = None

    def watch(self, connection: Any) -> None:
        if not hasattr(connection, "pgconn"):  # another driver
            return
        # A pool may lend a proxy, whose methods belong to the real connection.
        real = getattr(getattr(connection, SENDER, None), "__self__", None)
        if hasattr(type(real), SENDER):
            self._sender = vars(real)[SENDER] = MethodType(_send, real)
        elif type(connection).__module__.startswith("psycopg"):
            log_unsupported("psycopg", "a query that fails just before COMMIT can lose a message")

    def __enter__(self) -> "CommitCheck":
        return self

    def __exit__(self, *_: object) -> None:
        if self._sender and vars(self._sender.__self__).get(SENDER) is self._sender:
            vars(self._sender.__self__).pop(SENDER, None)
