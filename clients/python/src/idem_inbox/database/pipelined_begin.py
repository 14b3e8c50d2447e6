"""Sends BEGIN with a transaction's first statement, which saves a round trip on psycopg 3.

psycopg's own pipeline waits for BEGIN's answer, so this uses libpq's. It needs two of psycopg's
private members. If a release lacks either, the statement is sent in the ordinary way.
"""
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any

from psycopg import (
    AsyncConnection,
    AsyncTransaction,
    Connection,
    Pipeline,
    Transaction,
    errors,
    generators,
)
from psycopg.abc import PQGen
from psycopg.pq import ExecStatus, Format

from .connection import IDLE
from .interface import Rows

UNKNOWN, BYTEA = 0, 17  # the types with which psycopg sends a str or None, and bytes
IS_SUPPORTED = Pipeline.is_supported() and hasattr(Transaction, "_get_enter_commands")


class _KeepsBegin:
    """An outermost transaction block that leaves sending its BEGIN to the caller."""

    begin: bytes

    def _get_enter_commands(self) -> Iterator[bytes]:
        [self.begin] = super()._get_enter_commands()  # type: ignore[misc]
        return iter(())


class _Block(_KeepsBegin, Transaction):
    pass


class _AsyncBlock(_KeepsBegin, AsyncTransaction):
    pass


# Not for subclasses or proxies, which may extend transaction().
BLOCKS: dict[type, Any] = {Connection: _Block, AsyncConnection: _AsyncBlock}


@lru_cache
def _with_numbered_parameters(sql: str) -> str:
    return sql % tuple(f"${number + 1}" for number in range(sql.count("%s")))


class PipelinedBegin:
    """If is_possible(), enter block(), and then have the connection wait for exchange()."""

    def __init__(self, connection: Any, sql: str, values: Sequence[str | bytes | None]) -> None:
        self._connection = connection
        self._query = self._encode(_with_numbered_parameters(sql))
        self._values = values
        self._types = tuple([BYTEA if isinstance(each, bytes) else UNKNOWN for each in values])
        # Preparing is left to psycopg, because it deallocates all statements at a rollback.
        names = getattr(getattr(connection, "_prepared", None), "_names", {})
        self._name = names.get((self._query, self._types))

    def is_possible(self) -> bool:
        connection = self._connection
        return bool(IS_SUPPORTED and type(connection) in BLOCKS
                    and (self._name or connection.prepare_threshold is None)
                    and connection.pgconn.transaction_status == IDLE
                    and not connection.pgconn.pipeline_status)

    def block(self) -> Any:
        self._block = BLOCKS[type(self._connection)](self._connection)
        return self._block

    def exchange(self) -> PQGen[Rows]:
        pgconn = self._connection.pgconn
        values = [self._encode(each) if isinstance(each, str) else each for each in self._values]
        formats = [Format.BINARY if each == BYTEA else Format.TEXT for each in self._types]
        results = []
        try:
            pgconn.enter_pipeline_mode()
            pgconn.send_query_params(self._block.begin, None)
            if self._name:
                pgconn.send_query_prepared(self._name, values, formats)
            else:
                pgconn.send_query_params(self._query, values, self._types, formats)
            pgconn.pipeline_sync()
            yield from generators.send(pgconn)
            for _answer in ("BEGIN", "statement", "sync"):
                results += yield from generators.fetch_many(pgconn)
            pgconn.exit_pipeline_mode()
        except Exception:
            pgconn.finish()
            raise
        for result in results[:2]:
            if result.status == ExecStatus.FATAL_ERROR:
                raise errors.error_from_result(result, encoding=self._connection.info.encoding)
        row = results[1]
        return [[self._decode(row.get_value(0, column)) for column in range(row.nfields)]]

    # Looking the encoding up is slow, and ASCII is the same in all of them.
    def _encode(self, text: str) -> bytes:
        return text.encode("ascii" if text.isascii() else self._connection.info.encoding)

    def _decode(self, value: bytes | None) -> str | None:
        if value is None:
            return None
        return value.decode("ascii" if value.isascii() else self._connection.info.encoding)
