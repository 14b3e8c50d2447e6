"""Repeats a transaction that has lost against a concurrent one."""
import random
from collections.abc import Awaitable, Callable

from ..messages.errors import CONFLICT, ScopeSwitched, sqlstate
from ..runtime.interface import Runtime
from .interface import T

CONFLICT_RETRIES = 10


def is_conflict(error: Exception) -> bool:
    return sqlstate(error) in CONFLICT or isinstance(error, ScopeSwitched)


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
