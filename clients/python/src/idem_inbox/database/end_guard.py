"""Refuses a handler's statements once the server has reported the end of its transaction.

They could commit without the claim, and each retry would commit them again. No SQL is parsed, so a
string that both ends the transaction and goes on is beyond this guard.
"""
from contextvars import ContextVar
from typing import Any

from ..messages.errors import ENDED, TransactionEnded
from .connection import is_outside_transaction

_current: ContextVar["EndGuard | None"] = ContextVar("idem_inbox.end_guard", default=None)


class EndGuard:
    """Encloses a transaction's work. The adapter calls check() before each statement.

    After a refusal, the work fails with TransactionEnded, whatever error the handler raises.
    """

    __slots__ = ("_connection", "_has_refused", "_is_armed", "_outer")

    def __init__(self, connection: Any) -> None:
        """connection is the driver's own, below any ORM."""
        self._connection = connection
        self._is_armed = self._has_refused = False

    def arm(self) -> None:
        self._is_armed = True

    def check(self) -> None:
        if self._is_armed and is_outside_transaction(self._connection):
            self._has_refused = True
            raise TransactionEnded(f"{ENDED}, so its statement was refused; use a savepoint")

    def __enter__(self) -> "EndGuard":
        self._outer = _current.get()
        _current.set(self)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self._is_armed = False
        _current.set(self._outer)
        if (self._has_refused and isinstance(error, Exception)
                and not isinstance(error, TransactionEnded)):
            raise TransactionEnded(ENDED) from error


def arm_end_guard() -> None:
    """Call it before a handler. Until then, a hook's ROLLBACK is no reason to park a message."""
    if guard := _current.get():
        guard.arm()
