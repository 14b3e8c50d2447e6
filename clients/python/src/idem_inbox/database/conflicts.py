"""Repeats a transaction that has lost against a concurrent one."""
import random
import sys
from collections.abc import Awaitable, Callable

from ..messages.errors import CONFLICT, ScopeSwitched, causes, sqlstate
from ..runtime.interface import Runtime
from .interface import T

CONFLICT_RETRIES = 10


def is_conflict(error: Exception) -> bool:
    return sqlstate(error) in CONFLICT or isinstance(error, ScopeSwitched)


class StaleRows:
    """Tells an optimistic conflict from a missing row, over the repetitions of one transaction.

    SQLAlchemy raises StaleDataError for both. After a conflict, the repeated handler reads the row
    again, and so expects a newer version. If the same WHERE clause, such as id = 7 AND version = 3,
    fails twice in a row, a third run will not help.
    """

    _expected: object = None

    def is_worth_repeating(self, error: Exception) -> bool:
        if is_conflict(error):
            return True
        for cause in causes(error):
            if type(cause).__name__ == "StaleDataError":
                return "sqlalchemy" not in sys.modules or self._expects_other_rows(cause)
        return False

    def _expects_other_rows(self, error: BaseException) -> bool:
        from .sqlalchemy_internals import expected_rows

        previous, self._expected = self._expected, expected_rows(error)
        return previous is None or previous != self._expected


async def repeat_conflicts(runtime: Runtime, transact: Callable[[], Awaitable[T]],
                           is_worth_repeating: Callable[[Exception], bool] = is_conflict) -> T:
    conflicts = 0
    while True:
        try:
            return await transact()
        except Exception as error:
            if not is_worth_repeating(error) or conflicts == CONFLICT_RETRIES:
                raise
        conflicts += 1
        await runtime.sleep(random.uniform(0, 0.001 * 2 ** conflicts))
