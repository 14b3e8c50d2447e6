"""Keys of incoming and outgoing messages: listing them, finding one, and dismissing its line."""
from flask import Blueprint, abort, flash, redirect, render_template, request, url_for
from werkzeug import Response

from ._content import OF_MESSAGE
from ._database import Database, Row, connect
from ._lines import OF_KEY
from ._paging import ONE_PAGE, paging
from ._problem import Problem

pages = Blueprint("keys", __name__)

INCOMING = """
    SELECT consumer, key, message_id, state, cause, since, due_at, waiting,
           NULL::uuid AS outgoing_id
    FROM idem_lines"""

OUTGOING = """
    SELECT consumer, ordering_key AS key, message_id::text, state, cause, since, due_at, waiting,
           id AS outgoing_id
    FROM idem_ordering_keys"""

ALL_KEYS = f"{INCOMING} UNION ALL {OUTGOING}"

HAS_FAILED = "state IN ('parked', 'retrying')"

LONGEST = f"""
    SELECT * FROM ({{keys}}) k WHERE waiting > 0 OR {HAS_FAILED}
    ORDER BY {HAS_FAILED} DESC, waiting DESC, consumer, key, outgoing_id {ONE_PAGE}"""

ONE_KEY = f"SELECT * FROM ({{keys}}) k WHERE {OF_KEY}"
OF_ANY_CONSUMER = "SELECT * FROM ({keys}) k WHERE key = %(key)s ORDER BY consumer"

SENT_WITH = f"""
    SELECT ordering_key FROM idem_outbox WHERE {OF_MESSAGE} AND ordering_key IS NOT NULL
    GROUP BY ordering_key ORDER BY count(error) DESC, min(stored_at) LIMIT 10"""

WHOLE_LINE = f"""
    SELECT count(*) AS messages, count(*) FILTER (WHERE cause IS NULL) AS untried,
           max(since) AS last_at
    FROM idem_keyed_letters WHERE {OF_KEY}"""

DISMISS = "SELECT idem_dismiss_line(%(consumer)s, %(key)s, %(until)s) AS dismissed"


def find(database: Database, key: str) -> list[Row]:
    """The first message of each line and outgoing queue that has this key."""
    if not database.reads_contents:
        return database.rows(OF_ANY_CONSUMER.format(keys=ALL_KEYS), key=key)
    # The indexes begin with the consumer, which a monitor cannot list.
    return [row for consumer in database.rows("SELECT name FROM idem_consumer ORDER BY name")
            for row in database.rows(ONE_KEY.format(keys=ALL_KEYS), consumer=consumer.name,
                                     key=key)]


def sent_with(database: Database, message: dict[str, str]) -> list[Row]:
    """The same for up to ten keys of what a message has sent, beginning with those that fail."""
    return [row for sent in database.rows(SENT_WITH, **message)
            for row in database.rows(ONE_KEY.format(keys=OUTGOING), consumer=message["consumer"],
                                     key=sent.ordering_key)]


def _line_key() -> dict[str, str]:
    return {"consumer": request.args["consumer"], "key": request.args["key"]}


@pages.get("/keys")
def show() -> str:
    queues = connect().rows(LONGEST.format(keys=ALL_KEYS), **paging())
    return render_template("keys.html", queues=queues, **paging())


@pages.get("/keys/dismiss")
def confirm() -> str:
    database = connect()
    line = database.row(WHOLE_LINE, **_line_key())
    first = database.row(ONE_KEY.format(keys=INCOMING), **_line_key())
    if first is None or line.messages == 0:
        raise Problem(404, "No open message has this key", "They have all been settled.")
    return render_template("dismiss_line.html", line=line, first=first)


@pages.post("/keys/dismiss")
def dismiss() -> Response:
    confirmed = request.form.get("messages", type=int) or abort(400)
    database = connect()
    dismissed = database.row(DISMISS, **_line_key(), until=request.form["until"]).dismissed
    # "until" leaves out newer messages, but older ones may have been restored.
    if dismissed > confirmed:
        raise Problem(409, "This line has grown",
                      f"You confirmed {confirmed:,}, but it now has {dismissed:,} messages. "
                      "Nothing was changed; look at them again before you decide.")
    database.commit()
    if dismissed == 0:
        raise Problem(409, "Nothing was changed", "These messages are settled already.")
    flash(f"Dismissed {dismissed:,} message{'' if dismissed == 1 else 's'}.")
    return redirect(url_for("dismissals.show_all"), 303)
