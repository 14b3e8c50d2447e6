"""The first statement of a runner's transaction, which also has the server limit it."""
from functools import lru_cache
from typing import NamedTuple

from .scope import SAVE_SCOPE, SCOPE

TIMEOUTS = ("statement_timeout", "idle_in_transaction_session_timeout")

# A local setting ends with its transaction, and the server reports each change of this one. So a
# claim turns it on, and the client can tell without a query that the handler has not ended the
# transaction. It has no other effect, since it applies only to transactions that begin later.
# It stays off where the guard against unfinished claims demands a call of idem_finish() anyway.
MARK = "default_transaction_read_only"
MAY_MARK = (f"NOT current_setting('{MARK}')::bool"
            " AND nullif(current_setting('idem_inbox.require_finish', true), '')::bool IS NOT TRUE"
            " AND nullif(current_setting('idem_inbox.require_complete', true), '')::bool"
            " IS NOT TRUE")
# The portable edition has this constraint while its require_finish is on.
PORTABLE_GUARD = ("EXISTS (SELECT FROM pg_catalog.pg_constraint"
                  " WHERE conname = 'idem_require_finish')")

# The seconds for which the application's own settings let a statement wait for a lock, or NULL.
LONGEST_LOCK_WAIT = ("extract(epoch FROM least("
                     "nullif(current_setting('lock_timeout')::interval, '0'),"
                     " nullif(current_setting('statement_timeout')::interval, '0')))::text")


def _at_most(name: str, seconds: float) -> str:
    """Returns an expression that sets a timeout for this transaction, unless it is shorter."""
    limit = f"'{round(seconds * 1000)}ms'"
    return (f"CASE WHEN current_setting('{name}')::interval NOT BETWEEN '1ms' AND {limit}"
            f" THEN set_config('{name}', {limit}, true) END")


class ServerLimits:
    def __init__(self, seconds: float, lock_seconds: float) -> None:
        limits = ", ".join(_at_most(name, seconds) for name in TIMEOUTS)
        chosen = ", ".join(f"current_setting('{name}')" for name in (*TIMEOUTS, MARK))
        self._choosing = f"{chosen}, {SCOPE}::text"
        self._setting = f"{SAVE_SCOPE}, {limits}"
        self.without_claim = (f"SELECT {LONGEST_LOCK_WAIT},"
                              f" concat({limits}, {_at_most('lock_timeout', lock_seconds)})")

    def with_claim(self, claim: str, reads_catalog: bool) -> str:
        """Its row has the claim's outcome, and then the fields of Settings."""
        may_mark = f"{MAY_MARK} AND NOT {PORTABLE_GUARD}" if reads_catalog else MAY_MARK
        return (f"SELECT {claim}, {self._choosing} WHERE concat({self._setting},"
                f" set_config('{MARK}', ({may_mark})::text, true)) IS NOT NULL")


class Settings(NamedTuple):
    """What a claim has chosen. Setting constants costs the server far less than choosing again."""

    statement_timeout: str
    idle_timeout: str
    mark: str
    scope: str

    @lru_cache  # noqa: B019 (there are few distinct settings)
    def with_claim(self, claim: str) -> str:
        return (f"SELECT {claim} WHERE num_nulls("
                f"set_config('statement_timeout', '{self.statement_timeout}', true),"
                f" set_config('idle_in_transaction_session_timeout', '{self.idle_timeout}', true),"
                f" set_config('{MARK}', '{self.mark}', true)) = 0")
