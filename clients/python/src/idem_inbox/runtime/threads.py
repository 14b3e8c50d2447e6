"""The runtime for synchronous drivers."""
import inspect
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from queue import SimpleQueue
from typing import Any, TypeVar, cast

from ..messages.errors import UsageError
from .interface import Runtime, Signal

T = TypeVar("T")
Errand = tuple[Callable[[], object], Callable[[], None] | None]


def run_blocking(call: Awaitable[T]) -> T:
    """Needs no event loop, because everything that the coroutine awaits blocks instead."""
    try:
        next(call.__await__())
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a synchronous call was suspended")


class ThreadSignal:
    """A bare lock wakes a thread at a fraction of an Event's cost."""

    __slots__ = ("_lock",)

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        try:
            self._lock.release()
        except RuntimeError:  # already set
            pass

    async def wait(self, seconds: float | None) -> None:
        self._lock.acquire(timeout=-1 if seconds is None else seconds)


class Threads:
    """Unlike an executor's, they are unlimited, and a hung one does not prevent exiting."""

    def __init__(self, on_exit: Callable[[], None] | None = None) -> None:
        self._on_exit = on_exit
        self._idle: list[SimpleQueue[Errand | None]] = []
        self._is_closed = False

    def run(self, work: Callable[[], object], then: Callable[[], None] | None = None) -> None:
        """If work returns False, its thread ends. Otherwise it is idle again before then runs."""
        try:
            errands = self._idle.pop()
        except IndexError:
            errands = SimpleQueue()
            threading.Thread(target=self._serve, args=[errands], name="idem_inbox runner",
                             daemon=True).start()
        errands.put((work, then))

    def close(self) -> None:
        self._is_closed = True
        with suppress(IndexError):
            while True:
                self._idle.pop().put(None)

    def _serve(self, errands: SimpleQueue[Errand | None]) -> None:
        while errand := errands.get():
            work, then = errand
            if work() is False:
                errands.put(None)
            else:
                self._idle.append(errands)
            if then:
                then()
            if self._is_closed:
                self.close()
            del errand, work, then  # an idle thread must not keep a message alive
        if self._on_exit:
            self._on_exit()


class ThreadRuntime(Runtime):
    is_async = False

    def __init__(self, end_thread: Callable[[], None] | None = None) -> None:
        # Kept apart, because Django, like many publishers, keeps a connection in each thread.
        self._transaction_threads = Threads(end_thread)
        self._callback_threads = Threads(end_thread)
        self._other_threads = Threads(end_thread)

    def _check_result(self, result: object) -> None:
        if result is not None and (inspect.isawaitable(result) or inspect.isgenerator(result)):
            raise UsageError("the callback returned before doing its work; is it async?")

    async def result(self, returned: Any) -> Any:
        return returned

    async def enter(self, manager: Any) -> Any:
        return manager.__enter__()

    async def exit(self, manager: Any, error: BaseException | None) -> None:
        if error is None:
            manager.__exit__(None, None, None)
        else:
            manager.__exit__(type(error), error, error.__traceback__)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def signal(self) -> Signal:
        return ThreadSignal()

    def spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        self._other_threads.run(lambda: run_blocking(work()))

    def launch(self, work: Callable[[], Awaitable[bool]], ended: Signal,
               is_transaction: bool) -> None:
        threads = self._transaction_threads if is_transaction else self._callback_threads
        threads.run(partial(copy_context().run, run_blocking, work()), ended.set)

    async def unblocked(self, call: Callable[[], None]) -> None:
        call()

    def close(self) -> None:
        self._transaction_threads.close()
        self._callback_threads.close()
        self._other_threads.close()
