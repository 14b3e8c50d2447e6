"""How the replays that were made in this console have turned out.

The inbox records only how many messages a replay covered. A message that leaves its cause may have
succeeded, or have failed in another way, so the console remembers which messages they were.
"""
from dataclasses import dataclass
from datetime import datetime
from typing import LiteralString

from ._database import Database
from ._memory import Memory

MOST_SHOWN = 3

OF_NAME = "consumer_id = (SELECT consumer_id FROM idem_consumer WHERE name = %(consumer)s)"

# The messages that are due after the replay, with their numbers of failures so far.
REPLAYED: dict[str, LiteralString] = {
    "letter": """
        SELECT message_id::text AS id, failures FROM idem_attention
        WHERE consumer = %(consumer)s AND entry = 'letter' AND state = 'retrying'
          AND since <= %(until)s
          AND CASE entry WHEN 'letter' THEN (cause = %(cause)s) IS NOT FALSE END""",
    "unsent": f"""
        SELECT id::text, coalesce(failures, 0) AS failures FROM idem_outbox
        WHERE {OF_NAME} AND parked IS NULL AND stored_at <= %(until)s
          AND coalesce(cause, idem_cause(error)) = %(cause)s"""}

LATEST_DECISION = """
    SELECT max(resolved_at) AS resolved_at FROM idem_resolution
    WHERE consumer = %(consumer)s AND resolved_at >= now()"""

# The decision is missing if its transaction has failed, or if a restore has undone it.
IS_RECENT = """
    SELECT resolved_at FROM idem_resolution
    WHERE resolved_at = %(at)s AND consumer = %(consumer)s
      AND resolved_at > now() - interval '1 hour'"""

# Taking a message counts its try. One that had never failed is deleted once it is processed, and an
# outgoing message once it is sent, unless an operator has deleted it first.
OUTCOMES: dict[str, LiteralString] = {
    "letter": f"""
        SELECT CASE WHEN message_id IS NULL OR settled_as = 'processed' THEN 'succeeded'
                    WHEN settled_at IS NOT NULL THEN 'dismissed'
                    WHEN leased_until > now() OR due_at IS NOT NULL AND failures <= earlier
                         THEN 'waiting'
                    ELSE 'failed' END AS outcome, count(*)
        FROM unnest(%(ids)s::text[], %(failures)s::int[]) replayed(id, earlier)
        LEFT JOIN idem_letter ON {OF_NAME} AND message_id = id AND superseded = 0
        GROUP BY 1""",
    "unsent": """
        SELECT CASE WHEN o.id IS NULL AND EXISTS (
                        SELECT FROM idem_resolution
                        WHERE resolved_at > %(at)s AND consumer = %(consumer)s AND changed
                          AND action IN ('dismiss', 'skip', 'discard') AND entry = 'unsent')
                         THEN 'gone'
                    WHEN o.id IS NULL THEN 'succeeded'
                    WHEN leased_until > now() OR taken AND parked IS NULL
                         OR parked IS NULL AND coalesce(failures, 0) <= earlier THEN 'waiting'
                    ELSE 'failed' END AS outcome, count(*)
        FROM unnest(%(ids)s::uuid[], %(failures)s::int[]) replayed(id, earlier)
        LEFT JOIN idem_outbox o USING (id)
        GROUP BY 1"""}


@dataclass
class Replay:
    consumer: str
    entry: str
    cause: str | None  # None for all causes
    resolved_at: datetime
    ids: list[str]
    failures: list[int]
    has_succeeded: bool = False

    @property
    def messages(self) -> int:
        return len(self.ids)


@dataclass
class Progress:
    replay: Replay
    succeeded: int = 0
    gone: int = 0  # sent or deleted, because an operator has deleted some outgoing messages since
    dismissed: int = 0
    failed: int = 0
    waiting: int = 0


_replays: Memory[tuple[str, str, str | None], Replay] = Memory(20)


def follow(database: Database, consumer: str, entry: str, cause: str | None, until: str) -> None:
    """Call it in the replay's transaction, whose locks keep the messages from being taken."""
    if not database.reads_contents:
        return
    if rows := database.rows(REPLAYED[entry], consumer=consumer, cause=cause, until=until):
        resolved_at = database.row(LATEST_DECISION, consumer=consumer).resolved_at
        _replays.put((consumer, entry, cause), Replay(
            consumer, entry, cause, resolved_at, [row.id for row in rows],
            [row.failures for row in rows]))


def _progress(database: Database, replay: Replay) -> Progress:
    if replay.has_succeeded:
        return Progress(replay, succeeded=replay.messages)
    rows = database.rows(OUTCOMES[replay.entry], consumer=replay.consumer, at=replay.resolved_at,
                         ids=replay.ids, failures=replay.failures)
    progress = Progress(replay, **{row.outcome: row.count for row in rows})
    replay.has_succeeded = progress.succeeded == replay.messages
    return progress


def recent(database: Database, consumer: str | None) -> list[Progress]:
    """Those of the last hour, the latest first."""
    replays = [each for each in _replays.newest_first()
               if database.reads_contents and consumer in (None, each.consumer)
               and database.row(IS_RECENT, consumer=each.consumer, at=each.resolved_at)]
    return [_progress(database, replay) for replay in replays[:MOST_SHOWN]]
