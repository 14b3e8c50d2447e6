"""Refuses two handlers in this process that share a consumer, and so each other's retries."""
import inspect
import threading
from collections.abc import Callable
from functools import partial

from ..messages.errors import UsageError

Address = tuple[str, str | None, str]  # the database, the schema and the consumer

_lock = threading.Lock()
# For each address: its handler's code, and the occupancy of each of its running runners.
_running: dict[Address, tuple[object, set[object]]] = {}


def _code_of(handler: Callable[..., object]) -> object:
    """The closures of one function are one handler, and so is one method of two instances."""
    handler = inspect.unwrap(handler)
    if isinstance(handler, partial):
        return _code_of(handler.func)
    return getattr(handler, "__code__", type(handler))


class Occupancy:
    """One runner's hold on its consumer, from its start until it is stopped."""

    def __init__(self, handler: Callable[..., object]) -> None:
        self._code = _code_of(handler)
        self._address: Address | None = None

    def take(self, address: Address) -> None:
        with _lock:
            code, holders = _running.setdefault(address, (self._code, set()))
            if code != self._code:
                raise UsageError(
                    f"the consumer {address[2]!a} already has another handler in this process, and"
                    " they would run each other's retries; give each handler its own consumer, or"
                    " stop the earlier runner first")
            holders.add(self)
            self._address = address

    def release(self) -> None:
        with _lock:
            if self._address:
                _, holders = _running[self._address]
                holders.remove(self)
                if not holders:
                    del _running[self._address]
            self._address = None
