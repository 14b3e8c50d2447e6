"""The synchronous interface."""
from collections.abc import Callable, Iterable, Mapping
from typing import Any, overload

from ..database.interface import Db, Tx
from ..messages.types import Body, Message, Position, Result
from ..runtime.threads import ThreadRuntime, run_blocking
from .calls import Core
from .options import M


class SyncBase(Core[Db, Tx]):
    _runtime = ThreadRuntime()

    def process(self, message: M, handler: Callable[[Tx, M], object]) -> Result:
        """Calls the handler if the message is new, and commits its work with the claim.

        The verdict is:
        ack: for committed work or a duplicate, also if an ORM's callback fails after the commit.
        dead, and never retried: for a mismatch, an invalid id, InvalidMessage, an error of
            SQLSTATE class 22 or 54, or a handler that has ended its transaction and gone on.
        retry, without a limit: for any other outcome or error of the claim, or RetryLater.
        retry, for the time retry_for: for a transient error, which is a network error, a timeout,
            HTTP 408, 429 or 502 to 504, or a missing table or privilege.
        dead, and retried by run_due(): once the handler has otherwise failed attempts times.

        After a serialization failure or a deadlock, the transaction is first repeated up to ten
        times. The exception of Celery's task.retry() is passed on after a rollback. This raises
        UsageError if the handler commits, or if it is called inside a transaction.
        """
        return run_blocking(
            self._deliver("process", [message], self._process([message], handler)))[0]

    def process_batch(self, messages: Iterable[M],
                      handler: Callable[[Tx, M], object]) -> list[Result]:
        """Shares one commit. After a failure, each half of the batch is processed separately."""
        batch = list(messages)
        return run_blocking(self._deliver("process", batch, self._process_batch(batch, handler)))

    def retry_due(self, handler: Callable[[Tx, Message], object], limit: int = 100) -> int:
        """Gives up to limit due dead letters one more try each. Returns how many succeeded.

        The handler gets the id as text, and dates and decimals in the headers as strings.
        """
        return run_blocking(self._retry_due(handler, limit))

    def run_due(self, handler: Callable[[Tx, Message], object], every: float = 5) -> None:
        """For the consumer's loop: calls retry_due() and sweep(), and logs their errors.

        It does nothing if it last ran less than that many seconds ago.
        """
        run_blocking(self._run_due(handler, every))

    def position(self, stream: str) -> int | None:
        """Returns the last processed position, or None for a new stream."""
        return run_blocking(self._position(stream))

    @overload
    def act(self, message: Message, effect: Callable[[Message], None], *,
            was_done: Callable[[Message], bool | None] | None = None,
            on_done: Callable[[Tx, Message], object] | None = None,
            lease: float = 60) -> Result: ...

    @overload
    def act(self, message: Message, effect: Callable[[Message], object], *,
            was_done: Callable[[Message], bool | None] | None = None,
            on_done: Callable[[Tx, Message, Any], object], lease: float = 60) -> Result: ...

    def act(self, message: Message, effect: Callable[[Message], object], *,
            was_done: Callable[[Message], bool | None] | None = None,
            on_done: Callable[..., object] | None = None, lease: float = 60) -> Result:
        """Performs a side effect outside the database, under a lease that a thread renews.

        effect: may raise RetryLater or InvalidMessage only if it certainly did not happen. If it
            returns a value that on_done does not take, its outcome is unknown and the verdict is
            dead. If it queries the database, the inbox needs a pool.
        was_done: tells whether an interrupted attempt succeeded; None means unknown. The first
            delivery after the end of the lease calls it.
        on_done: runs in the transaction that completes the record. If it requires a third argument,
            that is the effect's value, or None after was_done has returned True.

        Inside a handler, this raises unless the verdict is ack, so that the handler fails too.
        It also raises if the same try has already acted under this id and consumer.
        """
        return run_blocking(self._deliver_act(
            message, self._act(message, effect, was_done, on_done, lease)))

    def sweep(self, older_than: float = 60) -> int:
        """Publishes and counts what has been unsent for that many seconds. Raises if some fail.

        That includes what was sent through an inbox without the option publish. It leaves the
        message of an effect to a runner or relay.
        """
        return run_blocking(self._outbox.sweep(older_than))

    def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
             headers: Mapping[str, object] | None = None) -> str:
        """In the handler of cause: stores a message to publish after the commit. Returns its id.

        Django's TestCase never commits, so test the publishing in a TransactionTestCase.
        """
        return run_blocking(self._outbox.send(tx, cause, destination, body, headers))
