"""A consumer's name, with the statements for its schema and its kind of fingerprint."""
from collections.abc import Awaitable, Callable, Sequence
from hashlib import sha256
from typing import Any

from ..messages.errors import UsageError, classify
from ..messages.sizes import JSONB_LIMIT, LARGEST_BODY
from ..messages.types import Message
from .interface import T
from .statements import Statements

INBOXES = """
    SELECT n.nspname::text, pg_function_is_visible(p.oid),
           EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'idem_retry_take')
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE p.proname = 'idem_version' AND p.pronargs = 0 AND n.nspname !~ '^pg_temp_'"""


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
        return Statements(self.schema, "none"), sha256(body).digest()[:16]

    async def compared(self, run: Callable[[Statements], Awaitable[T]]) -> T:
        """Runs a statement with a fingerprint: that of the bytes, if the body is not JSON."""
        try:
            return await run(self.sql)
        except Exception as error:
            if self.bytes_sql is self.sql or classify(error) != "invalid":
                raise
        return await run(self.bytes_sql)


def choose_schema(inboxes: Sequence[Sequence[Any]], option: str | None) -> str:
    """Takes the rows of INBOXES: the option's inbox, else that on the search path, else any."""
    if option is None:
        found = [row for row in inboxes if row[1]] or inboxes
    else:
        found = [row for row in inboxes if row[0] == option]
    if not found:
        where = "the database" if option is None else f"schema {option!a}"
        raise UsageError(f"{where} has no inbox; run CREATE EXTENSION idem_inbox or install()")
    if len(found) > 1:
        raise UsageError(f"there are inboxes in the schemas {sorted(row[0] for row in found)!a}, "
                         "and none is on the search path; pass schema=...")
    [[schema, _, is_current]] = found
    if not is_current:
        raise UsageError(f"the inbox in schema {schema!a} is older than 1.4; run ALTER EXTENSION "
                         "idem_inbox UPDATE, or install() for the portable edition")
    return str(schema)
