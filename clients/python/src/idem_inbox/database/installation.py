"""Finds the inbox, and checks its version and the role's grants. Nothing else asks about either."""
from typing import NamedTuple

from ..messages.errors import UsageError
from .interface import Rows

OLDEST = "3.0"

# The functions that a role needs. One that only consumes needs nothing of the outbox.
TO_CONSUME = [f"idem_{name}" for name in (
    "claim", "claim_retry", "claim_in_order", "set_key", "finish", "receive", "retry_take",
    "postpone", "fail", "dead", "status", "has_due")]
TO_SEND = [*TO_CONSUME, *(f"idem_{name}" for name in (
    "send", "sent", "unsent_ready", "unsent_lease", "unsent_renew", "unsent_release",
    "unsent_report", "unsent_fail", "unsent_age", "begin", "complete", "extend", "takeover",
    "abandon"))]

# Takes the needed functions. It calls none of the inbox's, so it works on any release and for any
# role. In the extension, idem_version() would name the library rather than the SQL objects.
INBOXES = """
    SELECT n.nspname::text, n.nspname = ANY (current_schemas(false)), e.oid IS NULL,
           coalesce(e.extversion, substring(pg_get_functiondef(p.oid) FROM '''([0-9]+[.][0-9]+)')),
           (SELECT string_agg(DISTINCT f.proname || '()', ', ') FROM pg_proc f
            WHERE f.pronamespace = n.oid AND f.proname = ANY (%s::text[]::name[])
              AND NOT has_function_privilege(f.oid, 'EXECUTE'))
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    LEFT JOIN pg_extension e ON e.extname = 'idem_inbox' AND e.extnamespace = n.oid
    WHERE p.proname = 'idem_version' AND p.pronargs = 0 AND n.nspname !~ '^pg_temp_'"""


class Installation(NamedTuple):
    """A row of INBOXES."""

    schema: str
    is_on_path: bool
    is_portable: bool
    version: str | None
    forbidden: str | None

    def is_too_old(self) -> bool:
        return _numbers(self.version or "0") < _numbers(OLDEST)

    def require_version(self) -> None:
        if self.is_too_old():
            remedy = "install()" if self.is_portable else "ALTER EXTENSION idem_inbox UPDATE"
            raise UsageError(f"the inbox is of version {self.version}, but this package needs"
                             f" {OLDEST} or later. Run {remedy}.")

    def require_grants(self) -> None:
        """Raises no UsageError, because a deployment may grant them a moment later."""
        if self.forbidden:
            raise PermissionError("permission denied. Call idem_grant(role, 'application'), or on"
                                  " Citus connect to the coordinator, because this role cannot"
                                  f" execute {self.forbidden}.")


def _numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".")]


def named_inbox(rows: Rows, schema: str | None) -> Installation | None:
    """Returns the one in that schema or, without a schema, the only one on the search path."""
    return _only([each for each in map(Installation._make, rows)
                  if (each.is_on_path if schema is None else each.schema == schema)])


def choose_inbox(rows: Rows, schema: str | None) -> Installation:
    """Returns the one in that schema, or else the database's only one. Refuses an old one."""
    inbox = _only([each for each in map(Installation._make, rows) if schema in (None, each.schema)])
    if inbox is None:
        where = "the database" if schema is None else f"schema {schema!a}"
        raise UsageError(f"{where} has no inbox; run CREATE EXTENSION idem_inbox or install()")
    inbox.require_version()
    return inbox


def _only(inboxes: list[Installation]) -> Installation | None:
    """A guess could be the newer, empty inbox, which would process old messages again."""
    if len(inboxes) > 1:
        raise UsageError(f"there are inboxes in the schemas {sorted(i.schema for i in inboxes)!a};"
                         " set the option schema to the one that has your messages")
    return inboxes[0] if inboxes else None
