"""The decisions on many messages that may have concerned one.

idem_resolution has "messages: 240, cause: ..." for those, and does not say which they covered. So
a decision is listed if the message was open then, unless it was about another cause than the
message's last one. Earlier causes are not stored.
"""
from ._content import OF_MESSAGE
from ._database import Database, Row

# A decision records only so much of a cause.
CAUSE = "left(coalesce(cause, idem_cause({})), 200)"

DECISIONS = f"""
    WITH letter AS (
        SELECT first_at, settled_at, settled_as, {CAUSE.format('reason')} AS cause
        FROM idem_letter WHERE {OF_MESSAGE} AND superseded = 0
    ), outgoing AS (
        SELECT min(stored_at) AS first_at, {CAUSE.format('error')} AS cause
        FROM idem_outbox WHERE {OF_MESSAGE} AND error IS NOT NULL GROUP BY 2
    ), decision AS (
        SELECT resolved_at, action, role::text, entry,
               part[1]::bigint AS messages, part[2] AS cause
        FROM idem_resolution,
             regexp_match(message_id, '^messages: ([0-9]{{1,18}})(?:, cause: (.*))?$') part
        WHERE consumer = %(consumer)s AND changed AND (part IS NOT NULL OR message_id = %(id)s)
          AND resolved_at >= least((SELECT first_at FROM letter),
                                   (SELECT min(first_at) FROM outgoing))
    ), dismissal AS (
        -- It is recorded a moment after it has settled the letter.
        SELECT min(resolved_at) AS recorded_at FROM decision d, letter l
        WHERE settled_as = 'dismissed' AND action = 'dismiss' AND entry = 'letter'
          AND resolved_at >= settled_at AND (d.cause IS NULL OR d.cause = l.cause)
    )
    SELECT * FROM decision d
    WHERE messages IS NOT NULL AND (
        entry IS DISTINCT FROM 'unsent' AND EXISTS (
            SELECT FROM letter l, dismissal
            WHERE resolved_at BETWEEN first_at AND coalesce(recorded_at, settled_at, 'infinity')
              AND (d.cause IS NULL OR d.cause = l.cause))
        OR entry IS DISTINCT FROM 'letter' AND action = 'replay' AND EXISTS (
            SELECT FROM outgoing o
            WHERE resolved_at >= first_at AND (d.cause IS NULL OR d.cause = o.cause)))
    ORDER BY resolved_at DESC LIMIT 50"""


def concerning(database: Database, message: dict[str, str]) -> list[Row]:
    """The latest come first."""
    return database.rows(DECISIONS, **message)
