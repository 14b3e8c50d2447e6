"""The entries of idem_attention that belong to no cause."""
from typing import LiteralString

from ._database import Database, Row
from ._paging import ONE_PAGE, paging

OF_CONSUMER = "(consumer = %(consumer)s) IS NOT FALSE"

# A test of the entry lets the planner skip the view's letters and outgoing messages.
IS_MISMATCH = "entry <> 'letter' AND entry <> 'unsent' AND reason = 'mismatch'"
# An effect that a runner is going to repeat appears only under its cause, like any other retry.
IS_ATTEMPT = "attempt IS NOT NULL AND state IS NULL"
IS_UNKNOWN_EFFECT = f"""({IS_ATTEMPT} AND reason = 'lease ran out'
                         AND starts_with(message_id::text, 'effect:'))"""
# _unknown.other_entries() has the parameters. "IS NOT TRUE" makes the subquery one hash table.
IS_NOT_AN_UNKNOWN_EFFECT = """((consumer, message_id::text) IN (
    SELECT * FROM unnest(%(consumers)s::text[], %(ids)s::text[]))) IS NOT TRUE"""
IS_OTHER_ATTEMPT = f"{IS_ATTEMPT} AND NOT {IS_UNKNOWN_EFFECT} AND {IS_NOT_AN_UNKNOWN_EFFECT}"

# A mismatch keeps its error in one value with its body. So a CASE makes sure that the entry is
# tested first, and the body is not read. A monitor gets no errors, and a take counts as a failure,
# so it knows of a try that was never reported only if the consumer has no other failure.
IS_NEVER_TRIED = f"""
    entry = 'unsent' AND {IS_NOT_AN_UNKNOWN_EFFECT} AND CASE
        WHEN entry <> 'unsent' THEN false
        WHEN error IS NOT NULL THEN false
        ELSE has_table_privilege('idem_quarantine', 'SELECT') OR failures = 0
             OR consumer NOT IN (SELECT consumer FROM idem_causes WHERE entry = 'unsent') END"""

OLDEST_FIRST = f"""
    SELECT reason, message_id, consumer, entry, since, count(*) OVER () AS total
    FROM idem_attention WHERE {{condition}} AND {OF_CONSUMER}
    ORDER BY since, consumer, message_id, entry {ONE_PAGE}"""

MISMATCH_COUNTS = f"""
    SELECT consumer, count(*) AS mismatches, min(since) AS first_at, max(since) AS last_at
    FROM idem_attention WHERE {IS_MISMATCH} AND {OF_CONSUMER}
    GROUP BY consumer ORDER BY mismatches DESC, consumer"""


def one_page(database: Database, condition: LiteralString, consumer: str | None,
             **parameters: object) -> list[Row]:
    """Each kind of entry gets a page of its own, so that many of one kind cannot hide another."""
    return database.rows(OLDEST_FIRST.format(condition=condition), consumer=consumer, **paging(),
                         **parameters)
