"""Finds the effects whose unknown outcome needs a decision, with their outgoing messages."""
from collections import Counter
from dataclasses import dataclass, field
from datetime import datetime

from ._content import MARKER_PREFIX, Content
from ._database import Database, Row
from ._entries import IS_UNKNOWN_EFFECT, OF_CONSUMER
from ._paging import PAGE_SIZE, paging

RECORD_PREFIX = "effect:"
RECORD_ID = "'effect:' || coalesce(headers #>> '{$idem_send,idempotency_key}', id::text)"
LONGEST_EXCERPT = 160
# It follows the record's id in an error. The format is that of outbox/unknown_outcomes.py.
MAY_REPEAT = " is unknown. A runner may repeat"

# If a restore has carried an attempt over, its fingerprint says when it really began.
CARRIED_START = """
    CASE WHEN starts_with(message_id::text, 'effect:')
         THEN substring(encode(fingerprint, 'escape') FROM '^began (.*)')::timestamptz END"""

EXPIRED = f"""
    SELECT consumer, message_id::text AS id, attempt, since, effect_error
    FROM idem_attention
    WHERE {IS_UNKNOWN_EFFECT} AND {OF_CONSUMER}"""

# If an effect raises an error such as a timeout, the runner names the record in that error. The
# outcome is unknown from then on, although idem_attention waits for the end of the lease. The error
# also says whether a runner may repeat the call, and then it is for that view to list the effect.
OUTGOING = f"""
    SELECT consumer, record_id, id::text, message_id, destination, parked IS TRUE AS is_parked,
           (held IS NULL AND due_at <= clock_timestamp()) IS TRUE AS is_due,
           CASE WHEN error IS NOT NULL THEN coalesce(cause, idem_cause(error)) END AS cause
    FROM (SELECT o.*, name AS consumer, {RECORD_ID} AS record_id
          FROM idem_outbox o JOIN idem_consumer USING (consumer_id)) outgoing
    WHERE {OF_CONSUMER} AND (
        record_id = ANY (%(ids)s::text[]) OR strpos(error, record_id) > 0 AND
        (parked OR strpos(error, record_id || '{MAY_REPEAT}') = 0))
    ORDER BY stored_at"""

# OFFSET makes it a lookup for each id. A join could read every record.
UNFINISHED = f"""
    SELECT wanted.consumer, id, attempt, coalesce(carried_start, received_at) AS since, lease_until,
           carried_start IS NOT NULL AS is_carried_over
    FROM unnest(%(consumers)s::text[], %(ids)s::text[]) wanted(consumer, id), LATERAL (
        SELECT attempt, received_at, lease_until, {CARRIED_START} AS carried_start
        FROM idem_inbox
        WHERE consumer = wanted.consumer AND message_id = wanted.id
          AND state NOT IN ('completed', 'abandoned', 'stored') OFFSET 0) record"""

EXCERPTS = """
    SELECT id::text, error, octet_length(body) AS size, substr(body, 1, %(limit)s) AS body,
           (SELECT left(string_agg(concat(key, ': ', value), ', '), %(limit)s + 1)
            FROM jsonb_each_text(CASE jsonb_typeof(headers) WHEN 'object' THEN headers END)
            WHERE NOT starts_with(key, %(marker)s)) AS headers
    FROM idem_outbox WHERE id = ANY (%(ids)s::uuid[])"""


@dataclass
class Excerpt:
    error: str | None
    headers: str
    body: str


@dataclass
class UnknownEffect:
    consumer: str
    id: str  # of its two-phase record
    attempt: int
    since: datetime
    effect_error: str | None = None
    lease_until: datetime | None = None  # only if idem_attention does not list it yet
    until: datetime | None = None  # the end of its lease, if the role can read that
    is_carried_over: bool = False
    # None are known if they were deleted, a restore has lost them, or the role cannot read them.
    # Reprocessing adds another.
    messages: list[Row] = field(default_factory=list)
    excerpt: Excerpt | None = None

    @property
    def key(self) -> str:
        return self.id.removeprefix(RECORD_PREFIX)

    @property
    def name(self) -> str | None:
        return str(self.messages[0].destination) if self.messages else None


@dataclass
class Listing:
    """One page of effects, and how many there are of each consumer and name."""

    effects: list[UnknownEffect]
    has_more: bool
    counts: Counter[tuple[str, str | None]]


def unfinished(database: Database, records: list[tuple[str, str]]) -> list[Row]:
    """Those of the records, each a consumer and an id, that have an attempt open."""
    return database.rows(UNFINISHED, consumers=[consumer for consumer, _ in records],
                         ids=[record_id for _, record_id in records])


def find(database: Database, consumer: str | None) -> list[UnknownEffect]:
    """The oldest come first."""
    expired = database.rows(EXPIRED, consumer=consumer)
    found = {(row.consumer, row.id): UnknownEffect(**vars(row)) for row in expired}
    if database.reads_contents:
        outgoing = database.rows(OUTGOING, consumer=consumer, ids=[each for _, each in found])
        records = {(row.consumer, row.record_id) for row in outgoing} | found.keys()
        for row in unfinished(database, list(records)):
            known = found.setdefault((row.consumer, row.id), UnknownEffect(**vars(row)))
            known.since, known.until = row.since, row.lease_until
            known.is_carried_over = row.is_carried_over
        for row in outgoing:
            if effect := found.get((row.consumer, row.record_id)):
                effect.messages.append(row)
    return sorted(found.values(), key=lambda effect: (effect.since, effect.consumer, effect.id))


def in_lock_order(effects: list[UnknownEffect]) -> list[UnknownEffect]:
    """A dispatcher locks outgoing messages by their ids. Settling in another order can deadlock."""
    return sorted(effects, key=lambda effect: (
        min((row.id for row in effect.messages), default=""), effect.consumer, effect.id))


def failed_messages(effects: list[UnknownEffect]) -> list[Row]:
    """Their outgoing messages that idem_causes counts."""
    return [row for effect in effects for row in effect.messages if row.cause is not None]


def other_entries(effects: list[UnknownEffect]) -> dict[str, list[str]]:
    """The parameters of IS_NOT_AN_UNKNOWN_EFFECT.

    idem_attention can also list an effect as an attempt that is taking long. And what its incoming
    message has sent can be listed as untried, although it only waits for that decision.
    """
    entries = [(effect.consumer, effect.id) for effect in effects if effect.lease_until]
    entries += [(row.consumer, row.message_id) for effect in effects for row in effect.messages]
    return {"consumers": [consumer for consumer, _ in entries],
            "ids": [message_id for _, message_id in entries]}


def _excerpt(row: Row) -> Excerpt:
    content = Content("", row.error, row.size or 0, row.body, {}, {})
    if content.formats()[0] == "hex":
        body = f"binary, {content.size:,} bytes"
    else:
        body = (content.text() or "") + ("…" if content.size > LONGEST_EXCERPT else "")
    headers = row.headers or ""
    if len(headers) > LONGEST_EXCERPT:
        headers = headers[:LONGEST_EXCERPT] + "…"
    return Excerpt(row.error, headers, body)


def add_excerpts(database: Database, effects: list[UnknownEffect]) -> None:
    if by_id := {effect.messages[0].id: effect for effect in effects if effect.messages}:
        for row in database.rows(EXCERPTS, ids=list(by_id), limit=LONGEST_EXCERPT,
                                 marker=MARKER_PREFIX):
            by_id[row.id].excerpt = _excerpt(row)


def one_page(database: Database, effects: list[UnknownEffect]) -> Listing:
    end = paging()["page"] * PAGE_SIZE
    shown = effects[end - PAGE_SIZE:end]
    add_excerpts(database, shown)
    return Listing(shown, len(effects) > end,
                   Counter((effect.consumer, effect.name) for effect in effects))
