"""The asyncio interface. Its methods are those of SyncBase."""
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, overload

from ..database.interface import Db, Tx
from ..messages.types import Body, Message, Position, Result
from ..runtime.tasks import TaskRuntime
from .calls import Core
from .options import M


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

    @overload
    async def act(self, message: Message, effect: Callable[[Message], Awaitable[None]], *,
                  was_done: Callable[[Message], Awaitable[bool | None]] | None = None,
                  on_done: Callable[[Tx, Message], Awaitable[object]] | None = None,
                  lease: float = 60) -> Result: ...

    @overload
    async def act(self, message: Message, effect: Callable[[Message], Awaitable[object]], *,
                  was_done: Callable[[Message], Awaitable[bool | None]] | None = None,
                  on_done: Callable[[Tx, Message, Any], Awaitable[object]],
                  lease: float = 60) -> Result: ...

    async def act(self, message: Message, effect: Callable[[Message], Awaitable[object]], *,
                  was_done: Callable[[Message], Awaitable[bool | None]] | None = None,
                  on_done: Callable[..., Awaitable[object]] | None = None,
                  lease: float = 60) -> Result:
        return await self._deliver_act(
            message, self._act(message, effect, was_done, on_done, lease))

    async def sweep(self, older_than: float = 60) -> int:
        return await self._outbox.sweep(older_than)

    async def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
                   headers: Mapping[str, object] | None = None) -> str:
        return await self._outbox.send(tx, cause, destination, body, headers)
