"""The synchronous interface."""
import inspect
import threading
import time
from abc import abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from concurrent.futures import Future, wait
from contextlib import AbstractContextManager, asynccontextmanager
from typing import Any, cast

from .transactions import Db, M, T, Tx
from .calls import Core
from ..messages.errors import AfterCommit, UsageError
from ..messages.types import Body, Message, Position, Result
from ..outbox.outbox import Outbox


def _run(call: Awaitable[T]) -> T:
    """Needs no event loop, because everything that the coroutine awaits blocks instead."""
    try:
        next(call.__await__())
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a synchronous call was suspended")


class Blocking(Outbox[Db, Tx]):
    """What the synchronous inbox and runner share."""

    def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
             headers: Mapping[str, object] | None = None) -> str:
        """In the handler of cause: stores a message to publish after the commit. Returns its id."""
        return _run(self._send(tx, cause, destination, body, headers))

    @abstractmethod
    def _transaction(self) -> AbstractContextManager[Tx]: ...

    def _end_thread(self) -> None:
        """For drivers with a connection per thread."""

    async def _transact(self, work: Callable[[Tx], Awaitable[T]], late: list[Exception]) -> T:
        try:
            with self._transaction() as tx:
                return (result := await work(tx))
        except AfterCommit as failure:
            late.append(failure.error)
            return result
        raise RuntimeError("the handler rolled back")  # psycopg swallows its Rollback

    async def _resolve(self, result: object) -> object:
        if result is not None and (inspect.isawaitable(result) or inspect.isgenerator(result)):
            raise UsageError("the callback returned before doing its work; is it async?")
        return result

    async def _within(self, seconds: float, call: Callable[[], Awaitable[object]]) -> None:
        # Only a second thread can be abandoned, and many broker clients allow none.
        if not self._has_publish_timeout:
            await call()
            return
        outcome: Future[object] = Future()

        def run() -> None:
            try:
                outcome.set_result(_run(call()))
            except BaseException as error:
                outcome.set_exception(error)

        threading.Thread(target=run, name="idem_inbox publish", daemon=True).start()
        if wait([outcome], seconds).not_done:
            raise TimeoutError(f"no confirmation within {seconds:g} seconds")
        outcome.result()

    async def _sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    @asynccontextmanager
    async def _repeating(self, seconds: float,
                         job: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
        stop = threading.Event()

        def repeat() -> None:
            while not stop.wait(seconds):
                _run(job())
            self._end_thread()

        thread = threading.Thread(target=repeat, name="idem_inbox lease", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


class SyncBase(Core[Db, Tx], Blocking[Db, Tx]):
    def process(self, message: M, handler: Callable[[Tx, M], object]) -> Result:
        """Calls the handler if the message is new, and commits its work with the claim."""
        return _run(self._deliver("process", [message], self._process([message], handler)))[0]

    def process_batch(self, messages: Iterable[M],
                      handler: Callable[[Tx, M], object]) -> list[Result]:
        """Shares one commit. After a failure, each half of the batch is processed separately."""
        batch = list(messages)
        return _run(self._deliver("process", batch, self._process_batch(batch, handler)))

    def retry_due(self, handler: Callable[[Tx, Message], object], limit: int = 100) -> int:
        """Gives up to limit due dead letters one more try each. Returns how many succeeded."""
        return _run(self._retry_due(handler, limit))

    def run_due(self, handler: Callable[[Tx, Message], object], every: float = 5) -> None:
        """For the consumer's loop: calls retry_due() and sweep(), and logs their errors.

        It does nothing if it last ran less than that many seconds ago.
        """
        _run(self._run_due(handler, every))

    def position(self, stream: str) -> int | None:
        """Returns the last processed position, or None for a new stream."""
        return _run(self._position(stream))

    def act(self, message: Message, effect: Callable[[Message], object], *,
            was_done: Callable[[Message], bool | None] | None = None,
            on_done: Callable[[Tx, Message], object] | Callable[[Tx, Message, Any], object]
            | None = None, lease: float = 60) -> Result:
        """Performs a side effect outside the database, under a lease that a thread renews.

        effect: may raise RetryLater or InvalidMessage only if it certainly did not happen.
        was_done: tells whether an interrupted attempt succeeded; None means unknown.
        on_done: runs in the transaction that completes the record. If it requires a third argument,
            that is the effect's value, or None after was_done has returned True.
        """
        return _run(self._deliver("act", [message],
                                  self._act(message, effect, was_done, on_done, lease)))[0]

    def sweep(self, older_than: float = 60) -> int:
        """Publishes and counts what has been unsent for that many seconds. Raises if some fail."""
        return _run(self._sweep(older_than))
