"""The runners and editions on which a scenario runs."""
from collections.abc import Sequence
from dataclasses import dataclass

# The others are the same runners on another adapter.
PLAIN_RUNNERS = ("python", "asyncio", "node", "dotnet")
# .NET lends a bare connection, which outlasts its transaction.
SEEING_THE_END = ("python", "asyncio", "psycopg-pool", "asyncio-pool", "sqlalchemy",
                  "sqlalchemy-async", "asyncpg", "django", "django-pool", "node", "kysely",
                  "drizzle", "prisma")


def _is_at_least(version: str, oldest: str | None) -> bool:
    return not (version and oldest) or (
        [*map(int, version.split("."))] >= [*map(int, oldest.split("."))])


@dataclass(frozen=True)
class Reach:
    """The fields are the options of the marker scenario."""

    quick: bool = False  # It is part of DEPTH=quick.
    adapters: bool = False  # It runs on every adapter too, on one edition.
    any_edition: bool = False  # The edition plays no part, so one is enough.
    any_runtime: bool = False  # Python's two runners share this code, so asyncio is left out.
    edition: str | None = None  # It needs this edition.
    only: Sequence[str] = ()  # It needs one of these runners or adapters.
    since: str | None = None  # The packages of earlier releases do not pass it.
    inbox_since: str | None = None  # It needs an inbox of this version or a later one.

    def holds_for(self, release, inbox_release):
        """These are the versions of the packages and of the inbox, or empty for the work tree."""
        return _is_at_least(release, self.since) and _is_at_least(inbox_release, self.inbox_since)

    def editions_for(self, runner, available, depth, wants_one):
        if (self.only and runner not in self.only) or (depth == "quick" and not self.quick):
            return []
        editions = [each for each in available if self.edition in (None, each)]
        if depth == "exhaustive":
            return editions
        if self.any_runtime and runner == "asyncio":
            return []
        if depth == "full" and runner == "asyncio" and not (self.quick or self.only):
            return []
        if depth == "full" and runner not in PLAIN_RUNNERS and not self.quick:
            return []
        if runner in PLAIN_RUNNERS:
            # Python's two runners share their SQL, so asyncio repeats only the main scenarios.
            is_one_enough = self.any_edition or (runner == "asyncio" and not self.quick)
            if is_one_enough or (wants_one and runner in ("python", "asyncio")):
                return editions[:1]
            return editions[-1:] if wants_one else editions
        # The last is the portable edition, which leaves more to the runner.
        return editions[-1:] if self.adapters or self.only else []
