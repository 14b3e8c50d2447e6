"""The first page: is anything wrong, and for whom?"""
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from flask import Blueprint, current_app, render_template

from ._database import Database, Row, connect
from ._entries import IS_NEVER_TRIED
from ._options import Options

pages = Blueprint("overview", __name__)

AGES = ["under 10 min", "10 to 60 min", "1 to 6 hours", "6 to 24 hours", "1 to 7 days",
        "over 7 days"]

# The bucket is an index into AGES.
FAILURES_BY_AGE = """
    SELECT 5 - width_bucket(since, (
               SELECT array_agg(now() - age ORDER BY age DESC)
               FROM unnest('{10 min, 1 hour, 6 hours, 1 day, 7 days}'::interval[]) age)) AS bucket,
           count(*) FILTER (WHERE state IS DISTINCT FROM 'retrying') AS undecided,
           count(*) FILTER (WHERE state = 'retrying') AS retrying
    FROM idem_attention WHERE entry <> 'unsent' GROUP BY 1"""

# Those that have failed, and those that nobody has even tried to publish for a long time.
STUCK_OUTGOING = f"""
    SELECT (SELECT coalesce(sum(messages), 0)::bigint FROM idem_causes WHERE entry = 'unsent') +
           (SELECT count(*) FROM idem_attention WHERE {IS_NEVER_TRIED}) AS messages"""

# The view's column "held" is missing in version 1.4.
BACKLOG = """
    SELECT b.*, coalesce(attempts, 0) AS unfinished, least(oldest_at, since) AS oldest
    FROM idem_backlog b LEFT JOIN (
        SELECT consumer, count(*) AS attempts, min(since) AS since FROM idem_attention
        WHERE attempt IS NOT NULL GROUP BY consumer) a USING (consumer)
    ORDER BY parked + mismatches + coalesce(attempts, 0) + retrying + unsent + received DESC,
             consumer"""

FAILING = "SELECT * FROM idem_failing_consumers ORDER BY messages DESC, consumer, entry"


def _check_health(options: Options) -> list[Row]:
    with closing(Database(options.database)) as database:
        database.find_inbox(options.schema)
        return database.rows("SELECT * FROM idem_health() ORDER BY status")


@pages.get("/")
def show() -> str:
    database = connect()
    database.prefer_hashing()
    # The health checks read all letters too, and take as long as the rest together.
    with ThreadPoolExecutor() as pool:
        health = pool.submit(_check_health, current_app.config["OPTIONS"])
        failures = database.rows(FAILURES_BY_AGE)
        outgoing = database.row(STUCK_OUTGOING).messages
        backlog = database.rows(BACKLOG)
        # An inbox of version 1.4 lacks the view.
        failing = database.rows(FAILING) if "idem_failing_consumers" in database.grants else []
    return render_template(
        "overview.html", health=health.result(), outgoing=outgoing, backlog=backlog,
        failing=failing, ages=AGES, by_age={row.bucket: row for row in failures},
        undecided=sum(row.undecided for row in failures),
        retrying=sum(row.retrying for row in failures),
        tallest=max((row.undecided + row.retrying for row in failures), default=0))
