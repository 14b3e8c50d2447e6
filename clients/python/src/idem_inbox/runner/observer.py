"""Encloses a runner's work in the observe hook, whose failure must not decide a message's fate."""
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, ExitStack
from typing import Literal

from ..messages.events import CauseLog, Event
from ..messages.types import Call, Message, Result


class Observer:
    def __init__(self, consumer: str, hook: Callable[[Call], AbstractContextManager[object]] | None,
                 log: CauseLog) -> None:
        self._consumer = consumer
        self._hook = hook
        self._log = log

    async def enclose(self, operation: Literal["process", "retry", "receive"], message: Message,
                      work: Awaitable[Result]) -> Result:
        if self._hook is None:
            return await work
        call, entered = Call(self._consumer, operation, [message]), ExitStack()
        with self._log.catching(Event.OBSERVE_FAILED):
            entered.enter_context(self._hook(call))
        try:
            call.results.append(result := await work)
            return result
        finally:
            with self._log.catching(Event.OBSERVE_FAILED):
                entered.close()
