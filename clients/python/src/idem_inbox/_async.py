"""The asyncio interface. Its methods are those of SyncBase."""
import asyncio
import inspect
from abc import abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from ._core import Core, Db, M, T, Tx
from ._errors import UsageError
from ._messages import Body, Message, Position, Result


class AsyncBase(Core[Db, Tx]):
    async def process(self, message: M, handler: Callable[[Tx, M], Awaitable[object]]) -> Result:
        return (await self._process([message], handler))[0]

    async def process_batch(self, messages: Iterable[M],
                            handler: Callable[[Tx, M], Awaitable[object]]) -> list[Result]:
        return await self._process_batch(messages, handler)

    async def position(self, stream: str) -> int | None:
        return await self._position(stream)

    async def act(self, message: Message, effect: Callable[[Message], Awaitable[object]], *,
                  was_done: Callable[[Message], Awaitable[bool | None]] | None = None,
                  on_done: Callable[[Tx, Message], Awaitable[object]] | None = None,
                  lease: float = 60) -> Result:
        return await self._act(message, effect, was_done, on_done, lease)

    async def send(self, tx: Tx, cause: Message | Position, destination: str, body: Body,
                   headers: Mapping[str, object] | None = None) -> str:
        return await self._send(tx, cause, destination, body, headers)

    async def sweep(self, older_than: float = 60) -> int:
        return await self._sweep(older_than)

    @abstractmethod
    def _transaction(self) -> AbstractAsyncContextManager[Tx]: ...

    async def _transact(self, work: Callable[[Tx], Awaitable[T]]) -> T:
        async with self._transaction() as tx:
            return await work(tx)
        raise RuntimeError("the handler rolled back")  # psycopg swallows its Rollback

    async def _resolve(self, result: object) -> object:
        if not inspect.isawaitable(result):
            raise UsageError("the callback returned nothing to await; define it with async def")
        return await result

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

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
