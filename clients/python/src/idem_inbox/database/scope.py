"""Reaches the inbox from a transaction whose handler has changed the role or search path."""
from collections.abc import Awaitable, Callable

from ..messages.errors import UNAVAILABLE, ScopeSwitched, sqlstate
from .interface import Rows

# A handler may enter its tenant's role or search path, where the inbox's functions are out of
# reach. So a claim saves the transaction's scope. SWAP_SCOPE exchanges the current scope with the
# saved one, and returns a row unless they are equal; a second swap restores the handler's.
SCOPE = "ARRAY[current_setting('role'), current_setting('search_path')]"
SAVED_SCOPE = "coalesce(nullif(current_setting('idem_client.scope', true), ''), %s::text)::text[]"
SAVE_SCOPE = f"set_config('idem_client.scope', {SCOPE}::text, true)"
SAVING_SCOPE = f" WHERE {SAVE_SCOPE} IS NOT NULL"
SWAP_SCOPE = (f"SELECT {SAVE_SCOPE}, set_config('role', saved[1], true),"
              " set_config('search_path', saved[2], true)"
              f" FROM (SELECT {SAVED_SCOPE} OFFSET 0) s (saved) WHERE saved <> {SCOPE}")

# By consumer, for the whole process, because programs often make an inbox for each task.
_switches_scope: dict[str, bool] = {}


async def query_in_claim_scope(query: Callable[..., Awaitable[Rows]], consumer: str,
                               known_scope: str | None, sql: str, *values: object) -> Rows:
    """known_scope applies if the claim has saved none.

    Checking for a change takes a round trip, so it is skipped once the consumer's first handler
    has made none. If a later one does, its transaction is repeated with the check.
    """
    if _switches_scope.get(consumer) is False:
        try:
            return await query(sql, *values)
        except Exception as error:
            if sqlstate(error) not in UNAVAILABLE:
                raise
            _switches_scope[consumer] = True
            raise ScopeSwitched from error
    is_switched = bool(await query(SWAP_SCOPE, known_scope))
    _switches_scope.setdefault(consumer, is_switched)
    rows = await query(sql, *values)
    if is_switched:
        await query(SWAP_SCOPE, known_scope)
    return rows
