"""The first page: is anything wrong, and for whom?"""
from bisect import bisect
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta

from flask import Blueprint, current_app, render_template

from . import _unknown
from ._database import Database, Row, connect
from ._entries import IS_NEVER_TRIED, IS_OTHER_ATTEMPT
from ._options import Options
from ._states import states
from ._unknown import UnknownEffect

pages = Blueprint("overview", __name__)

AGES = ["under 10 min", "10 to 60 min", "1 to 6 hours", "6 to 24 hours", "1 to 7 days",
        "over 7 days"]
AGE_LIMITS = [timedelta(minutes=10), timedelta(hours=1), timedelta(hours=6), timedelta(days=1),
              timedelta(days=7)]

# The bucket is an index into AGES. Effects with an unknown outcome are left out.
FAILURES_BY_AGE = f"""
    SELECT consumer, width_bucket(now() - since, %(limits)s::interval[]) AS bucket,
           count(*) FILTER (WHERE state IS DISTINCT FROM 'retrying') AS undecided,
           count(*) FILTER (WHERE state = 'retrying') AS scheduled,
           count(*) FILTER (WHERE state = 'retrying' AND due_at <= now()) AS due
    FROM idem_attention WHERE entry <> 'unsent' AND (attempt IS NULL OR {IS_OTHER_ATTEMPT})
    GROUP BY 1, 2"""

FAILED_OUTGOING = """
    SELECT consumer, entry, sum(messages)::bigint AS messages, sum(parked)::bigint AS parked,
           sum(due)::bigint AS due
    FROM idem_causes WHERE entry = 'unsent' GROUP BY consumer, entry"""

# Nobody has even tried to publish these for a long time.
UNTRIED = f"SELECT consumer, count(*) FROM idem_attention WHERE {IS_NEVER_TRIED} GROUP BY 1"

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


def _set_apart(backlog: list[Row], effects: list[UnknownEffect], failures: list[Row],
               outgoing: Counter[str]) -> None:
    """Counts each consumer's "unknown" effects and "stuck" messages, and those nowhere else."""
    unknown = Counter(effect.consumer for effect in effects)
    messages = Counter(row.consumer for effect in effects for row in effect.messages)
    stuck: Counter[str] = Counter()
    for group in failures:
        stuck[group.consumer] += group.stuck
    for row in backlog:
        row.unknown = unknown[row.consumer]
        row.stuck = stuck[row.consumer] + outgoing[row.consumer]
        row.unsent = max(row.unsent - messages[row.consumer] - outgoing[row.consumer], 0)
        row.retrying = max(row.retrying - stuck[row.consumer], 0)


def _count_outgoing(database: Database,
                    effects: list[UnknownEffect]) -> tuple[Counter[str], Counter[str]]:
    """Counts each consumer's outgoing messages that are stuck, and those that are being retried."""
    unknown = defaultdict(list)
    for row in _unknown.failed_messages(effects):
        unknown[row.consumer].append(row)
    untried = database.rows(UNTRIED, **_unknown.other_entries(effects))
    stuck = Counter({row.consumer: row.count for row in untried})
    retried: Counter[str] = Counter()
    for group in database.rows(FAILED_OUTGOING):
        states().divide(group, unknown[group.consumer])
        stuck[group.consumer] += group.parked + group.stuck
        retried[group.consumer] += group.retrying
    return stuck, retried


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
        outgoing, outgoing_retried = _count_outgoing(database, effects)
        failing = database.rows(FAILING)
        undecided: Counter[int] = Counter()
        stuck: Counter[int] = Counter()
        retrying: Counter[int] = Counter()
        for group in failures:
            group.stuck = states().count_stuck(group.consumer, "letter", group.due)
            undecided[group.bucket] += group.undecided
            stuck[group.bucket] += group.stuck
            retrying[group.bucket] += group.scheduled - group.stuck
    overlaps = [consumer for consumer in outgoing + outgoing_retried
                if states().may_be_effect(consumer, "unsent")]
    for consumer in overlaps:
        del outgoing[consumer], outgoing_retried[consumer]
    _set_apart(backlog, effects, failures, outgoing)

    unknown = Counter(bisect(AGE_LIMITS, database.now - effect.since) for effect in effects)
    waiting = undecided + unknown + stuck
    return render_template(
        "overview.html", health=health.result(), backlog=backlog, failing=failing,
        outgoing=outgoing.total(), outgoing_retried=outgoing_retried.total(),
        stuck=stuck.total(), overlaps=overlaps,
        unknown=len(effects), undecided=undecided.total(), retrying=retrying.total(),
        by_age=[(age, waiting[bucket], retrying[bucket]) for bucket, age in enumerate(AGES)],
        tallest=max((waiting + retrying).values(), default=0))
