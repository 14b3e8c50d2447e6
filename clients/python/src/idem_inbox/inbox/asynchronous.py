"""The asyncio interface. Its methods are those of SyncBase."""
import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import Any

from ..database.interface import Db, Tx
from ..messages.types import Body, Message, Position, Result
from ..runtime.tasks import TaskRuntime
from .calls import Core
from .options import M
from .outbox import Within


async def _within(seconds: float, call: Callable[[], Awaitable[object]]) -> None:
    try:
        async with asyncio.timeout(seconds) as timeout:
            await call()
    except TimeoutError:
        if timeout.expired():
            raise TimeoutError(f"no confirmation within {seconds:g} seconds") from None
        raise


class AsyncBase(Core[Db, Tx]):
    _runtime = TaskRuntime()

    async def process(self, message: M, handler: Callable[[Tx, M], Awaitable[object]]) -> Result:
        return (await self._deliver("process", [message], self._process([message], handler)))[0]

    async def process_batch(self, messages: Iterable[M],
                            handler: Callable[[Tx, M], Awaitable[object]]) -> list[Result]:
        batch = list(messages)
        return await self._deliver("process", batch, self._process_batch(batch, handler))

    async def retry_due(self, handler: Callable[[Tx, Message], Awaitable[object]],
                        limit: int = 100) -> int:
        return await self._retry_due(handler, limit)

    async def run_due(self, handler: Callable[[Tx, Message], Awaitable[object]],
                      every: float = 5) -> None:
        await self._run_due(handler, every)

    async def position(self, stream: str) -> int | None:
        return await self._position(stream)

    async def act(self, message: Message, effect: Callable[[Message], Awaitable[object]], *,
                  was_done: Callable[[Message], Awaitable[bool | None]] | None = None,
                  on_done: Callable[[Tx, Message], Awaitable[object]]
                  | Callable[[Tx, Message, Any], Awaitable[object]] | None = None,
                  lease: float = 60) -> Result:
        return await self._deliver_act(
            message, self._act(message, effect, was_done, on_done, lease))

    async def sweep(self, older_than: float = 60) -> int:
        return await self._outbox.sweep(older_than)

    async def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
                   headers: Mapping[str, object] | None = None) -> str:
        return await self._outbox.send(tx, cause, destination, body, headers)

    def _publish_limit(self, is_requested: bool) -> Within:
        return _within

    @asynccontextmanager
    async def _repeating(self, seconds: float,
                         job: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
        # Not cancelled, which could leave a shared connection in a transaction.
        stop = asyncio.get_running_loop().create_future()

        async def repeat() -> None:
            while not (await asyncio.wait([stop], timeout=seconds))[0]:
                await job()

        task = asyncio.create_task(repeat())
        try:
            yield
        finally:
            stop.set_result(None)
            await task
