"""Finds the tasks that a transaction's work has started, and that are still running.

asyncio.gather() leaves such tasks behind if one of its steps fails. They may still write through
the work's connection, outside the claim.
"""
import asyncio
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar

from .asyncio_internals import context_of

# A task inherits it from the one that starts it. A handler may use an inbox, hence the tuple.
_enclosing: ContextVar[tuple["LeftoverTasks", ...]] = ContextVar("idem_inbox.enclosing", default=())


class LeftoverTasks:
    """Encloses the work. A search reads every task of the loop, so make it only after a failure."""

    __slots__ = ("_has_ended", "_outer")

    def __enter__(self) -> None:
        self._has_ended, self._outer = False, _enclosing.get()
        # Or a chain of tasks, each of which delivers the next message, would grow without end.
        still_open = self._outer and tuple(each for each in self._outer if not each._has_ended)
        _enclosing.set((self, *still_open))

    def __exit__(self, *_: object) -> None:
        _enclosing.set(self._outer)
        self._has_ended, self._outer = True, ()

    def find(self) -> asyncio.Task[object] | None:
        with suppress(RuntimeError):  # a coroutine is being closed outside its loop
            for task in asyncio.all_tasks():
                if self in context_of(task).get(_enclosing, ()):
                    return task
        return None

    def after_all(self, call: Callable[[], object]) -> None:
        """Makes the call once they have ended, and so have the tasks that they start."""
        if task := self.find():
            task.add_done_callback(lambda _: self.after_all(call))
        else:
            call()
