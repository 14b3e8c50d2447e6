"""The decisions on many messages that may have concerned one.

idem_resolution has "messages: 240, cause: ..." for those, and does not say which they covered. So
a decision is listed if the message was open then, unless it certainly had another cause.
"""
from ._content import OF_MESSAGE
from ._database import Database, Row

DECISIONS = f"""
    WITH letter AS (
        SELECT first_at, last_at, settled_at, settled_as, left(cause, 200) AS cause
        FROM idem_letter WHERE {OF_MESSAGE} AND superseded = 0
    ), outgoing AS (
        SELECT min(stored_at) AS first_at FROM idem_outbox WHERE {OF_MESSAGE} AND error IS NOT NULL
    ), decision AS (
        SELECT resolved_at, action, role::text, entry,
               part[1]::bigint AS messages, part[2] AS cause
        FROM idem_resolution,
             regexp_match(message_id, '^messages: ([0-9]{{1,18}})(?:, cause: (.*))?$') part
        WHERE consumer = %(consumer)s AND changed AND (part IS NOT NULL OR message_id = %(id)s)
          AND resolved_at >= least((SELECT first_at FROM letter), (SELECT first_at FROM outgoing))
    ), dismissal AS (
        -- It is recorded a moment after it has settled the letter.
        SELECT min(resolved_at) AS recorded_at FROM decision d, letter l
        WHERE settled_as = 'dismissed' AND action = 'dismiss' AND entry = 'letter'
          AND resolved_at >= settled_at AND (left(d.cause, 200) = l.cause) IS NOT FALSE
    )
    SELECT * FROM decision d
    WHERE messages IS NOT NULL AND (
        entry IS DISTINCT FROM 'unsent' AND EXISTS (
            SELECT FROM letter l, dismissal
            WHERE resolved_at BETWEEN first_at AND coalesce(recorded_at, settled_at, 'infinity')
              AND ((left(d.cause, 200) = l.cause) IS NOT FALSE OR last_at > resolved_at))
        OR entry IS DISTINCT FROM 'letter' AND action = 'replay'
           AND resolved_at >= (SELECT first_at FROM outgoing))
    ORDER BY resolved_at DESC LIMIT 50"""


def concerning(database: Database, message: dict[str, str]) -> list[Row]:
    """The latest come first."""
    return database.rows(DECISIONS, **message)
