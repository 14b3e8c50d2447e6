"""Signals and reusable threads, for the synchronous runner."""
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue

Errand = tuple[Callable[[], object], Callable[[], None] | None]


class ThreadSignal:
    """A bare lock wakes a thread at a fraction of an Event's cost."""

    __slots__ = ("_lock",)

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        with suppress(RuntimeError):  # already set
            self._lock.release()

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
