"""The first page: is anything wrong, and for whom?"""
from bisect import bisect
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta

from flask import Blueprint, current_app, render_template

from . import _repeating, _unknown
from ._database import Database, Row, connect
from ._entries import IS_NEVER_TRIED, IS_OTHER_ATTEMPT
from ._options import Options
from ._unknown import UnknownEffect

pages = Blueprint("overview", __name__)

AGES = ["under 10 min", "10 to 60 min", "1 to 6 hours", "6 to 24 hours", "1 to 7 days",
        "over 7 days"]
AGE_LIMITS = [timedelta(minutes=10), timedelta(hours=1), timedelta(hours=6), timedelta(days=1),
              timedelta(days=7)]

# The bucket is an index into AGES. Effects with an unknown outcome are left out.
FAILURES_BY_AGE = f"""
    SELECT width_bucket(now() - since, %(limits)s::interval[]) AS bucket,
           count(*) FILTER (WHERE state IS DISTINCT FROM 'retrying') AS undecided,
           count(*) FILTER (WHERE state = 'retrying') AS retrying
    FROM idem_attention WHERE entry <> 'unsent' AND (attempt IS NULL OR {IS_OTHER_ATTEMPT})
    GROUP BY 1"""

# Those that have failed, and those that nobody has even tried to publish for a long time.
OUTGOING = f"""
    SELECT coalesce(sum(messages), 0)::bigint AS failed, coalesce(sum(parked), 0)::bigint AS parked,
           coalesce(sum(due) FILTER (WHERE consumer = ANY (%(unserved)s::text[])), 0)::bigint
               AS overdue,
           (SELECT count(*) FROM idem_attention WHERE {IS_NEVER_TRIED}) AS untried
    FROM idem_causes WHERE entry = 'unsent'"""

# The view's column "held" is missing in version 1.4.
BACKLOG = f"""
    SELECT b.*, coalesce(attempts, 0) AS unfinished, least(oldest_at, since) AS oldest
    FROM idem_backlog b LEFT JOIN (
        SELECT consumer, count(*) FILTER (WHERE {IS_OTHER_ATTEMPT}) AS attempts,
               count(*) AS all_attempts, min(since) AS since
        FROM idem_attention WHERE attempt IS NOT NULL GROUP BY consumer) a USING (consumer)
    ORDER BY parked + mismatches + coalesce(all_attempts, 0) + retrying + unsent + received DESC,
             consumer"""

FAILING = "SELECT * FROM idem_failing_consumers ORDER BY messages DESC, consumer, entry"


def _check_health(options: Options) -> list[Row]:
    with closing(Database(options.database)) as database:
        database.find_inbox(options.schema)
        return database.rows("SELECT * FROM idem_health() ORDER BY status")


def _set_apart(backlog: list[Row], effects: list[UnknownEffect]) -> None:
    """Counts each consumer's effects as "unknown", and their messages no longer as unsent."""
    unknown = Counter(effect.consumer for effect in effects)
    messages = Counter(row.consumer for effect in effects for row in effect.messages)
    for row in backlog:
        row.unknown = unknown[row.consumer]
        row.unsent = max(row.unsent - messages[row.consumer], 0)


def _unserved_senders(database: Database, backlog: list[Row]) -> list[str]:
    """Those for which a relay should long have acted, or all if the inbox is too old to tell."""
    overdue = database.now - _repeating.OVERDUE_AFTER
    return [row.consumer for row in backlog if not hasattr(row, "unsent_due_at")
            or row.unsent_due_at and row.unsent_due_at < overdue]


def _count_outgoing(database: Database, effects: list[UnknownEffect],
                    backlog: list[Row]) -> tuple[int, int]:
    """Returns how many outgoing messages are stuck, and how many are only being retried."""
    outgoing = database.row(OUTGOING, unserved=_unserved_senders(database, backlog),
                            **_unknown.other_entries(effects))
    if database.reads_contents:
        retried = _repeating.count_outgoing(database, effects)
    else:
        # This role cannot tell a running repetition from any other message that has a try ahead.
        retried = max(outgoing.failed - outgoing.parked - len(effects) - outgoing.overdue, 0)
    stuck = outgoing.failed + outgoing.untried - retried - len(_unknown.failed_messages(effects))
    return max(stuck, 0), retried


@pages.get("/")
def show() -> str:
    database = connect()
    database.prefer_hashing()
    # The health checks read all letters too, and take as long as the rest together.
    with ThreadPoolExecutor() as pool:
        health = pool.submit(_check_health, current_app.config["OPTIONS"])
        effects = _unknown.find(database, None)
        others = _unknown.other_entries(effects)
        failures = database.rows(FAILURES_BY_AGE, limits=AGE_LIMITS, **others)
        backlog = database.rows(BACKLOG, **others)
        outgoing, outgoing_retried = _count_outgoing(database, effects, backlog)
        # An inbox of version 1.4 lacks the view.
        failing = database.rows(FAILING) if "idem_failing_consumers" in database.grants else []
    _set_apart(backlog, effects)

    undecided = Counter({row.bucket: row.undecided for row in failures})
    retrying = Counter({row.bucket: row.retrying for row in failures})
    unknown = Counter(bisect(AGE_LIMITS, database.now - effect.since) for effect in effects)
    return render_template(
        "overview.html", health=health.result(), backlog=backlog, failing=failing,
        outgoing=outgoing, outgoing_retried=outgoing_retried,
        unknown=len(effects), undecided=undecided.total(), retrying=retrying.total(),
        by_age=[(age, undecided[bucket] + unknown[bucket], retrying[bucket])
                for bucket, age in enumerate(AGES)],
        tallest=max((undecided + unknown + retrying).values(), default=0))
