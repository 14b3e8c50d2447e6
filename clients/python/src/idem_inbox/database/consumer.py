"""A consumer's name, with the statements for its schema and its kind of fingerprint."""
from collections.abc import Awaitable, Callable

from ..messages.errors import classify
from ..messages.sizes import JSONB_LIMIT, LARGEST_BODY
from ..messages.types import Message
from .interface import T
from .statements import Statements, fingerprint_of


def check_name(name: str) -> None:
    """The database would reject these as invalid data, which looks like a bad message."""
    if not 0 < len(name.encode()) <= 1024 or "\0" in name:
        raise ValueError("consumer must have 1 to 1024 bytes, and no NUL")


class Consumer:
    def __init__(self, name: str, schema: str | None, fingerprint: str) -> None:
        check_name(name)
        self.name = name
        self._fingerprint = fingerprint
        self.use_schema(schema)

    def use_schema(self, schema: str | None) -> None:
        self.schema = schema
        self.sql = Statements(schema, self._fingerprint)
        # For a body that PostgreSQL does not accept as JSON.
        self.bytes_sql = Statements(schema, "bytes") if self._fingerprint == "json" else self.sql

    def for_claim(self, sql: Statements, message: Message) -> tuple[Statements, bytes | None]:
        """Returns the statements that claim it, and their argument for the fingerprint.

        A large body is hashed here instead of being sent, unless it may yet be compared as JSON.
        """
        content = sql.content(message)
        longest_sent = LARGEST_BODY if sql is self.bytes_sql else JSONB_LIMIT - 1
        if content is None or len(content) <= longest_sent:
            return sql, content
        body = self.bytes_sql.content(message) or b""
        return Statements(self.schema, "none"), fingerprint_of(body)

    async def compared(self, run: Callable[[Statements], Awaitable[T]]) -> T:
        """Runs a statement with a fingerprint: that of the bytes, if the body is not JSON."""
        try:
            return await run(self.sql)
        except Exception as error:
            if self.bytes_sql is self.sql or classify(error) != "invalid":
                raise
        return await run(self.bytes_sql)
