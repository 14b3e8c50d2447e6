"""The synchronous interface."""
import inspect
import threading
import time
from abc import abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractContextManager, asynccontextmanager
from typing import cast

from ._core import Core, Db, M, T, Tx
from ._errors import UsageError
from ._messages import Body, Message, Position, Result


def _run(call: Awaitable[T]) -> T:
    """Needs no event loop, because everything that the coroutine awaits blocks instead."""
    try:
        next(call.__await__())
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a synchronous call was suspended")


class SyncBase(Core[Db, Tx]):
    def process(self, message: M, handler: Callable[[Tx, M], object]) -> Result:
        """Calls the handler if the message is new, and commits its work with the claim."""
        return _run(self._process([message], handler))[0]

    def process_batch(self, messages: Iterable[M],
                      handler: Callable[[Tx, M], object]) -> list[Result]:
        """Shares one commit. After a failure, each half of the batch is processed separately."""
        return _run(self._process_batch(messages, handler))

    def position(self, stream: str) -> int | None:
        """Returns the last processed position, or None for a new stream."""
        return _run(self._position(stream))

    def act(self, message: Message, effect: Callable[[Message], object], *,
            was_done: Callable[[Message], bool | None] | None = None,
            on_done: Callable[[Tx, Message], object] | None = None, lease: float = 60) -> Result:
        """Performs a side effect outside the database, under a lease that a thread renews.

        effect: may raise RetryLater or InvalidMessage only if it certainly did not happen.
        was_done: tells whether an interrupted attempt succeeded; None means unknown.
        on_done: runs in the transaction that completes the record.
        """
        return _run(self._act(message, effect, was_done, on_done, lease))

    def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
             headers: Mapping[str, object] | None = None) -> str:
        """In the handler of cause: stores a message to publish after the commit. Returns its id."""
        return _run(self._send(tx, cause, destination, body, headers))

    def sweep(self, older_than: float = 60) -> int:
        """Publishes and counts what has been unsent for that many seconds. Raises if some fail."""
        return _run(self._sweep(older_than))

    @abstractmethod
    def _transaction(self) -> AbstractContextManager[Tx]: ...

    def _end_thread(self) -> None:
        """For drivers with a connection per thread."""

    async def _transact(self, work: Callable[[Tx], Awaitable[T]]) -> T:
        with self._transaction() as tx:
            return await work(tx)
        raise RuntimeError("the handler rolled back")  # psycopg swallows its Rollback

    async def _resolve(self, result: object) -> object:
        if result is not None and (inspect.isawaitable(result) or inspect.isgenerator(result)):
            raise UsageError("the callback returned before doing its work; is it async?")
        return result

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
