"""Calls a runner's handler, and knows which calls are still running."""
from collections.abc import Callable
from functools import partial
from typing import Any

from ..database.time_limits import Job
from ..messages import handling
from ..messages.events import CauseLog, Event
from ..messages.types import Message, Outgoing, key_of
from ..outbox.outbox import Outbox
from ..runtime.interface import Runtime
from ..runtime.threads import run_blocking


class Handler:
    def __init__(self, consumer: str, function: Callable[[Any, Message], object], runtime: Runtime,
                 outbox: Outbox, log: CauseLog) -> None:
        self._consumer = consumer
        self.function = function
        self._runtime = runtime
        self._outbox = outbox
        self._log = log
        self._running: set[Job] = set()
        self._has_warned = False

    async def call(self, job: Job, tx: Any, message: Message,
                   sent: list[Outgoing] | None = None) -> object:
        call = handling.Handling(self._consumer, key_of(message), self._warn_of_act,
                                 partial(self._send, tx, message), sent)
        outer = handling.current.get()
        handling.current.set(call)
        self._running.add(job)
        try:
            return await self._runtime.call(self.function, tx, message)
        finally:
            self._running.discard(job)
            call.has_ended = True
            handling.current.set(outer)

    def count_abandoned(self) -> int:
        return sum(job.is_abandoned for job in self._running.copy())

    def _send(self, *arguments: Any) -> object:
        sending = self._outbox.send(*arguments)
        return sending if self._runtime.is_async else run_blocking(sending)

    def _warn_of_act(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            self._log.announce(Event.ACT_IN_HANDLER)
