"""Tells an optimistic conflict from a missing row. SQLAlchemy raises StaleDataError for both.

After a conflict, the repeated handler reads the row again, and so expects a newer version. If the
same WHERE clause, such as id = 7 AND version = 3, fails twice in a row, a third run will not help.
"""
import traceback
from contextlib import suppress
from typing import Any

from ..messages.errors import causes
from .conflicts import is_conflict


class StaleRows:
    """For the repetitions of one transaction."""

    _expected: object = None

    def is_worth_repeating(self, error: Exception) -> bool:
        if is_conflict(error):
            return True
        for cause in causes(error):
            if type(cause).__name__ == "StaleDataError":
                previous, self._expected = self._expected, _expected_rows(cause)
                return previous is None or previous != self._expected
        return False


def _expected_rows(error: BaseException) -> object:
    """Returns the table and the values in the failed WHERE clause, or None if they are unknown.

    The error has only a text, but the function that raised it has the statement's result.
    """
    with suppress(ImportError, AttributeError, LookupError):
        from sqlalchemy.engine import CursorResult
        from sqlalchemy.sql.expression import BindParameter, and_
        from sqlalchemy.sql.visitors import iterate

        frame, _line = list(traceback.walk_tb(error.__traceback__))[-1]
        results = [each for each in frame.f_locals.values() if isinstance(each, CursorResult)]
        context: Any = results[0].context
        statement, rows = context.compiled.statement, context.compiled_parameters
        if results[0].rowcount < len(rows):  # or else an earlier statement of the flush failed
            names = [each.key for each in iterate(and_(*statement._where_criteria))
                     if isinstance(each, BindParameter)]
            return statement.table.fullname, [row[name] for row in rows for name in names]
    return None
