"""Dismissed letters, and undoing a dismissal."""
from flask import Blueprint, flash, redirect, render_template, request, url_for
from werkzeug import Response

from ._database import connect
from ._paging import ONE_PAGE, paging
from ._problem import Problem

pages = Blueprint("dismissals", __name__)

DISMISSALS = f"SELECT * FROM idem_dismissals ORDER BY dismissed_at DESC, consumer {ONE_PAGE}"

IS_DISMISSED = "settled_as = 'dismissed' AND superseded = 0"
# No index leads to a dismissal's letters, so one scan serves the whole page.
FIRST_MESSAGES = f"""
    SELECT name AS consumer, settled_at,
           (array_agg(message_id::text ORDER BY first_at, message_id))[:5] AS ids
    FROM idem_letter JOIN idem_consumer USING (consumer_id)
    WHERE {IS_DISMISSED} AND settled_at = ANY (%(moments)s::timestamptz[])
    GROUP BY name, settled_at"""

ONE_DISMISSAL = """
    SELECT * FROM idem_dismissals WHERE consumer = %(consumer)s AND dismissed_at = %(at)s"""
MESSAGES = f"""
    SELECT message_id, left(reason, 1000) AS error, first_at
    FROM idem_letter JOIN idem_consumer USING (consumer_id)
    WHERE {IS_DISMISSED} AND name = %(consumer)s AND settled_at = %(at)s
    ORDER BY first_at, message_id {ONE_PAGE}"""

UNDO = "SELECT idem_undo_dismissal(%(consumer)s, %(at)s) AS restored"


def _dismissal_key() -> dict[str, str]:
    return {"consumer": request.args["consumer"], "at": request.args["at"]}


@pages.get("/dismissals")
def show_all() -> str:
    database = connect()
    dismissals = database.rows(DISMISSALS, **paging())
    firsts = database.rows(FIRST_MESSAGES, moments=[each.dismissed_at for each in dismissals])
    return render_template("dismissals.html", dismissals=dismissals, **paging(),
                           ids={(row.consumer, row.settled_at): row.ids for row in firsts})


@pages.get("/dismissal")
def show() -> str:
    database, key = connect(), _dismissal_key()
    dismissal = database.row(ONE_DISMISSAL, **key)
    if dismissal is None:
        raise Problem(404, "This dismissal holds no message",
                      "Its messages have been restored, processed or deleted since.")
    return render_template("dismissal.html", dismissal=dismissal, key=key,
                           messages=database.rows(MESSAGES, **key, **paging()), **paging())


@pages.post("/dismissals")
def undo() -> Response:
    database = connect()
    restored = database.row(UNDO, **_dismissal_key()).restored
    database.commit()
    if restored == 0:
        raise Problem(409, "Nothing was changed",
                      "These messages have been restored, processed or deleted since.")
    flash(f"Restored {restored:,} message{'' if restored == 1 else 's'}.")
    return redirect(url_for("causes.show_all"), 303)
