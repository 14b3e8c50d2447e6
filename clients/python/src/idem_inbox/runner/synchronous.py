"""The runner's interface for threads."""
from collections.abc import Awaitable, Callable
from contextvars import copy_context
from functools import cached_property, partial
from typing import Self

from ..inbox.transactions import Db, Tx
from ..database.job import Job, Signal
from ..messages.types import Message
from .lifecycle import RunnerCore
from ..inbox.synchronous import Blocking, _run
from .threads import Threads, ThreadSignal


class SyncRunner(RunnerCore[Db, Tx], Blocking[Db, Tx]):
    """Any thread may call its methods. Handlers run in threads of its own."""

    _is_async = False

    def start(self) -> None:
        """Waits until a claim would work, and then starts the retry loop and the sweeper.

        Calling it again only waits, as a consumer should before it resubscribes.
        """
        _run(self._start())

    def handle(self, message: Message) -> None:
        """Returns when the message is processed or stored. Then acknowledge it.

        Raises RunnerStopped or UnstorableMessage if it is neither.
        """
        _run(self._accept(message, only_store=False))

    def receive(self, message: Message) -> None:
        """Stores the message for the retry loop. Raises the error if the database is away."""
        _run(self._accept(message, only_store=True))

    def stop(self) -> None:
        """Lets running handlers finish within the grace period, and ends the others."""
        _run(self._stop())

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    # Kept apart, because Django opens a connection in each thread that runs a job.
    @cached_property
    def _job_threads(self) -> Threads:
        return Threads(self._end_thread)

    @cached_property
    def _waiting_threads(self) -> Threads:
        return Threads()

    async def _stop(self) -> None:
        await super()._stop()
        self._job_threads.close()
        self._waiting_threads.close()

    def _signal(self) -> Signal:
        return ThreadSignal()

    def _spawn(self, work: Callable[[], Awaitable[None]]) -> None:
        self._waiting_threads.run(lambda: _run(work()))

    def _launch(self, job: Job) -> None:
        def run() -> bool:
            _run(job.run())
            return not job.is_abandoned  # or the next job might get the connection being ended

        self._job_threads.run(partial(copy_context().run, run), job.ended.set)

    async def _unblocked(self, call: Callable[[], None]) -> None:
        call()

    async def _release(self, job: Job) -> None:
        assert job.loan
        job.loan.release()
