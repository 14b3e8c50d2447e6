"""A consumer's name, with the statements for its schema and its kind of fingerprint."""
from collections.abc import Awaitable, Callable

from ..messages.errors import classify
from .interface import T
from .statements import Statements


class Consumer:
    def __init__(self, name: str, schema: str | None, fingerprint: str) -> None:
        # The database would reject these as invalid data, which looks like a bad message.
        if not 0 < len(name.encode()) <= 1024 or "\0" in name:
            raise ValueError("consumer must have 1 to 1024 bytes, and no NUL")
        self.name = name
        self._fingerprint = fingerprint
        self.use_schema(schema)

    def use_schema(self, schema: str | None) -> None:
        self.schema = schema
        self.sql = Statements(schema, self._fingerprint)
        # For a body that PostgreSQL does not accept as JSON.
        self.bytes_sql = Statements(schema, "bytes") if self._fingerprint == "json" else self.sql

    async def compared(self, run: Callable[[Statements], Awaitable[T]]) -> T:
        """Runs a statement with a fingerprint: that of the bytes, if the body is not JSON."""
        try:
            return await run(self.sql)
        except Exception as error:
            if self.bytes_sql is self.sql or classify(error) != "invalid":
                raise
        return await run(self.bytes_sql)
