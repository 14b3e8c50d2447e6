"""Calls a runner's handler, and knows which calls are still running."""
import inspect
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from ..database.end_guard import arm_end_guard
from ..database.interface import has_handler
from ..database.time_limits import Job
from ..messages import handling
from ..messages.errors import UsageError
from ..messages.types import Message, key_of
from ..outbox.handler_outbox import HandlerOutbox
from ..runtime.interface import Runtime
from ..runtime.threads import run_blocking

Sends = list[Coroutine[Any, Any, str]]


class Handler:
    def __init__(self, consumer: str, function: Callable[[Any, Message], object], runtime: Runtime,
                 outbox: HandlerOutbox) -> None:
        self._consumer = consumer
        self._function = function
        self._runtime = runtime
        self._outbox = outbox
        self._running: set[Job] = set()

    async def call(self, job: Job, tx: Any, message: Message,
                   sent: list[handling.Sent] | None = None) -> object:
        sends: Sends = []
        call = handling.Handling(self._consumer, key_of(message),
                                 partial(self._send, sends, tx, message), sent)
        outer = handling.current.get()
        handling.current.set(call)
        has_handler.set(True)
        arm_end_guard()
        job.has_handler = True
        self._running.add(job)
        try:
            with call:
                value = await self._runtime.call(self._function, tx, message)
        finally:
            self._running.discard(job)
            handling.current.set(outer)
        if sends and any(inspect.getcoroutinestate(each) != inspect.CORO_CLOSED for each in sends):
            raise UsageError("the handler must await message.send(), or nothing would be sent")
        return value

    def count_abandoned(self) -> int:
        return sum(job.is_abandoned for job in self._running.copy())

    def _send(self, sends: Sends, *arguments: Any) -> object:
        sends.append(sending := self._outbox.send(*arguments))
        return sending if self._runtime.is_async else run_blocking(sending)
