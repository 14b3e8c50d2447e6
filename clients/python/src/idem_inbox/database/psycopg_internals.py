"""What the runner uses of psycopg 3 beyond its public interface.

That is a transaction block that sends BEGIN with its first statement, to save round trips.
psycopg's own pipeline waits for BEGIN's answer, so this uses libpq's. Its last statement does
without a cursor, which would more than double that statement's CPU time. If a release lacks one of
the members that this needs, the driver uses an ordinary block and cursor, which are only slower.
"""
from collections.abc import Awaitable, Generator, Iterator, Sequence
from contextlib import contextmanager
from functools import lru_cache
from typing import Any

from psycopg import AsyncConnection, Connection, Pipeline, ProgrammingError
from psycopg.pq import ExecStatus, Format

from ..messages.errors import COMMIT_ROLLED_BACK, TransactionAborted
from ..runtime.interface import Runtime
from .connection import IDLE
from .interface import Rows, T

try:
    from psycopg.errors import error_from_result
    from psycopg.generators import send
    from psycopg.waiting import Wait
except ImportError:
    IS_SUPPORTED = False
else:
    IS_SUPPORTED = Pipeline.is_supported() and all(
        hasattr(Connection, name) for name in ("_get_tx_start_command", "wait"))

UNKNOWN, BYTEA = 0, 17  # the types with which psycopg sends a str or None, and bytes


@lru_cache
def _for_libpq(sql: str, kinds: tuple[type, ...]) -> tuple[str, tuple[int, ...], list[Format]]:
    """Returns the statement with numbered parameters, and their types and formats."""
    types = tuple(BYTEA if issubclass(kind, bytes) else UNKNOWN for kind in kinds)
    return (sql % tuple(f"${number + 1}" for number in range(len(kinds))), types,
            [Format.BINARY if each == BYTEA else Format.TEXT for each in types])


async def _run(runtime: Runtime, connection: Any, steps: Generator[Any, Any, T]) -> T:
    await runtime.result(connection.lock.acquire())  # as psycopg does for any statement
    try:
        result: T = await runtime.result(connection.wait(steps))
        return result
    finally:
        connection.lock.release()


class Statement:
    """It goes straight to libpq, so its values and its rows are only text or bytes."""

    def __init__(self, connection: Any, sql: str, values: Sequence[str | bytes | None]) -> None:
        self._connection = connection
        numbered, self._types, self._formats = _for_libpq(sql, tuple(map(type, values)))
        self._query = self._encode(numbered)
        self._values = [self._encode(each) if isinstance(each, str) else each for each in values]

    def run_in_transaction(self, runtime: Runtime, tx: Any) -> Awaitable[Rows | None]:
        """Returns None if this needs a cursor. tx is the connection's handle, with its guards."""
        return _run(runtime, tx, self._in_transaction())

    def _in_transaction(self) -> Generator[Any, Any, Rows | None]:
        if not self._can_be_sent() or getattr(self._connection, "_pipeline", True):
            return None
        self._send()
        result, _ = yield from self._results(2)
        if result.status != ExecStatus.TUPLES_OK:
            raise self._error(result)
        return [self._row(result, number) for number in range(result.ntuples)]

    def _name(self) -> bytes | None:
        """Preparing is left to psycopg, because it deallocates all statements at a rollback."""
        names = getattr(getattr(self._connection, "_prepared", None), "_names", {})
        return names.get((self._query, self._types))

    def _can_be_sent(self) -> bool:
        return bool(self._name() or self._connection.prepare_threshold is None)

    def _send(self) -> None:
        pgconn = self._connection.pgconn
        if name := self._name():
            pgconn.send_query_prepared(name, self._values, self._formats)
        else:
            pgconn.send_query_params(self._query, self._values, self._types, self._formats)

    def _results(self, count: int) -> Generator[Any, Any, list[Any]]:
        """libpq follows each statement's result with a None, which counts too.

        This calls libpq less often than psycopg would. Each call may switch to another thread.
        """
        pgconn = self._connection.pgconn
        yield from send(pgconn)
        results: list[Any] = []
        for _ in range(count):
            while pgconn.is_busy():
                if (yield Wait.R):
                    pgconn.consume_input()
            results.append(pgconn.get_result())
        return results

    def _row(self, result: Any, number: int) -> list[str | None]:
        return [self._decode(result.get_value(number, column)) for column in range(result.nfields)]

    def _error(self, result: Any) -> Exception:
        return error_from_result(result, encoding=self._connection.info.encoding)

    # Looking the encoding up is slow, and ASCII is the same in all of them.
    def _encode(self, text: str) -> bytes:
        return text.encode("ascii" if text.isascii() else self._connection.info.encoding)

    def _decode(self, value: bytes | None) -> str | None:
        return None if value is None else value.decode(
            "ascii" if value.isascii() else self._connection.info.encoding)


class PipelinedTransaction(Statement):
    """Its statement is the transaction's first."""

    def is_possible(self) -> bool:
        """Not for subclasses or proxies, which may extend transaction()."""
        connection = self._connection
        return bool(IS_SUPPORTED and type(connection) in (Connection, AsyncConnection)
                    and self._can_be_sent()
                    and getattr(connection, "_num_transactions", None) == 0
                    and hasattr(connection, "lock") and not connection.lock.locked())

    def begin(self, runtime: Runtime) -> Awaitable[Rows | None]:
        """Returns the statement's rows, or None if a transaction is open already."""
        return _run(runtime, self._connection, self._begin())

    def run_alone(self) -> Rows | None:
        """Like begin(), but sends COMMIT too."""
        with self._connection.lock, self._closed_if_interrupted():
            rows: Rows | None = self._connection.wait(self._begin(commits=True))
            return rows

    async def run_alone_async(self) -> Rows | None:
        async with self._connection.lock:
            with self._closed_if_interrupted():
                rows: Rows | None = await self._connection.wait(self._begin(commits=True))
                return rows

    def commit(self, runtime: Runtime) -> Awaitable[None]:
        return _run(runtime, self._connection, self._commit())

    async def roll_back(self, runtime: Runtime) -> None:
        connection = self._connection
        connection._num_transactions = 0
        # After a failed COMMIT, waiting for the lock would let a leftover task write first.
        if connection.pgconn.transaction_status != IDLE:
            await runtime.result(connection.rollback())

    @contextmanager
    def _closed_if_interrupted(self) -> Iterator[None]:
        """Or its next borrower could find the connection in pipeline mode."""
        try:
            yield
        except BaseException:
            self._connection.pgconn.finish()
            raise

    def _begin(self, commits: bool = False) -> Generator[Any, Any, Rows | None]:
        pgconn = self._connection.pgconn
        if pgconn.transaction_status != IDLE:
            return None
        if not commits:
            self._connection._num_transactions = 1  # so psycopg refuses a handler's commit()
        try:
            pgconn.enter_pipeline_mode()
            pgconn.send_query_params(self._connection._get_tx_start_command(), None)
            self._send()
            if commits:
                pgconn.send_query_params(b"COMMIT", None)
            pgconn.pipeline_sync()
            begun, _, row, *_ = yield from self._results(7 if commits else 5)
            pgconn.exit_pipeline_mode()
        except Exception:
            pgconn.finish()
            raise
        if (status := row.status) not in (ExecStatus.TUPLES_OK, ExecStatus.COMMAND_OK):
            raise self._error(begun if status == ExecStatus.PIPELINE_ABORTED else row)
        return [self._row(row, 0)]

    def _commit(self) -> Generator[Any, Any, None]:
        if self._connection._num_transactions != 1:
            raise ProgrammingError("the handler has left a nested transaction block open")
        self._connection._num_transactions = 0
        self._connection.pgconn.send_query(b"COMMIT")
        result, _ = yield from self._results(2)
        if result.command_status == b"COMMIT":
            return
        if result.status == ExecStatus.COMMAND_OK:
            raise TransactionAborted(COMMIT_ROLLED_BACK)
        raise self._error(result)
