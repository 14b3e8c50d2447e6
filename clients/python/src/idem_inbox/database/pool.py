"""The connections of a runner that was given a connection string.

The runner's slots bound their number. A pool that connects in the background would hide why
connecting fails, and would wait for its own back-off after an outage.
"""
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, Generic, TypeVar

from psycopg import AsyncConnection, Connection
from psycopg.conninfo import conninfo_to_dict

from .connection import IDLE

C = TypeVar("C", Connection[Any], AsyncConnection[Any])

# A pooler answers for another process. Older ones do not support prepared statements.
IS_POOLED = "SELECT pg_backend_pid() <> %s::int8"


class Connections(Generic[C]):
    def __init__(self, conninfo: str) -> None:
        conninfo_to_dict(conninfo)  # refuses a malformed one
        self._conninfo = conninfo
        self._idle: list[C] = []
        self._is_closed = False

    def _take(self) -> C | None:
        with suppress(IndexError):
            return self._idle.pop()
        return None

    def _put_back(self, connection: C) -> None:
        if connection.pgconn.transaction_status == IDLE and not self._is_closed:
            self._idle.append(connection)
        else:
            connection.pgconn.finish()

    def close(self) -> None:
        self._is_closed = True
        while connection := self._take():
            connection.pgconn.finish()


class OwnPool(Connections[Connection[Any]]):
    @contextmanager
    def connection(self) -> Iterator[Connection[Any]]:
        if (connection := self._take()) is None:
            connection = Connection.connect(self._conninfo)
            if connection.execute(IS_POOLED, [connection.info.backend_pid]).fetchone() == (True,):
                connection.prepare_threshold = None
            connection.rollback()
        try:
            yield connection
        finally:
            self._put_back(connection)


class OwnAsyncPool(Connections[AsyncConnection[Any]]):
    @asynccontextmanager
    async def connection(self) -> AsyncIterator[AsyncConnection[Any]]:
        if (connection := self._take()) is None:
            connection = await AsyncConnection.connect(self._conninfo)
            cursor = await connection.execute(IS_POOLED, [connection.info.backend_pid])
            if await cursor.fetchone() == (True,):
                connection.prepare_threshold = None
            await connection.rollback()
        try:
            yield connection
        finally:
            self._put_back(connection)
