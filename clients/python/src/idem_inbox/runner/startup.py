"""Finds a runner's inbox, and checks that a claim would work."""
from collections.abc import Sequence
from typing import Any

from ..messages.errors import UsageError

INBOXES = """
    SELECT n.nspname::text, pg_function_is_visible(p.oid),
           EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'idem_retry_take')
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE p.proname = 'idem_version' AND p.pronargs = 0 AND n.nspname !~ '^pg_temp_'"""

IS_EXTENSION = """
    SELECT 1 FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace
    WHERE extname = 'idem_inbox' AND n.nspname = %s::text"""

HAS_CITUS = "SELECT 1 WHERE to_regclass('pg_catalog.pg_dist_local_group') IS NOT NULL"
IS_CITUS_WORKER = "SELECT 1 FROM pg_catalog.pg_dist_local_group WHERE groupid <> 0"

DENIED_FUNCTIONS = """
    SELECT p.proname::text FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE n.nspname = %s::text AND NOT has_function_privilege(p.oid, 'EXECUTE')
      AND p.proname IN ('idem_claim', 'idem_claim_retry', 'idem_fail', 'idem_postpone',
                        'idem_receive', 'idem_retry_take')"""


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
