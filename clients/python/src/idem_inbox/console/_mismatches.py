"""Dismissing all of a consumer's mismatches, as after a provider has resent events with changes."""
from flask import Blueprint, abort, flash, redirect, render_template, request, url_for
from werkzeug import Response

from ._database import connect
from ._entries import IS_MISMATCH, MISMATCH_COUNTS
from ._problem import Problem

pages = Blueprint("mismatches", __name__)

NEWEST = f"""
    SELECT message_id, since FROM idem_attention WHERE {IS_MISMATCH} AND consumer = %(consumer)s
    ORDER BY since DESC, message_id LIMIT 10"""

# The order keeps two operators from deadlocking.
DISMISS = f"""
    SELECT count(*) FILTER (WHERE idem_settle(message_id::text, consumer, entry, 'dismiss'))
           AS dismissed
    FROM (SELECT message_id, consumer, entry FROM idem_attention
          WHERE {IS_MISMATCH} AND consumer = %(consumer)s AND since <= %(until)s
          ORDER BY message_id, entry) confirmed"""


@pages.get("/mismatches/dismiss")
def confirm() -> str:
    database, consumer = connect(), request.args["consumer"]
    summary = database.row(MISMATCH_COUNTS, consumer=consumer)
    if summary is None:
        raise Problem(404, "This consumer has no open mismatch", "They have all been settled.")
    return render_template("dismiss_mismatches.html", summary=summary,
                           newest=database.rows(NEWEST, consumer=consumer))


@pages.post("/mismatches/dismiss")
def dismiss() -> Response:
    confirmed = request.form.get("mismatches", type=int) or abort(400)
    database = connect()
    dismissed = database.row(DISMISS, consumer=request.args["consumer"],
                             until=request.form["until"]).dismissed
    # "until" leaves out newer mismatches, but an older one may have committed only since.
    if dismissed > confirmed:
        raise Problem(409, "There are more mismatches now",
                      f"You confirmed {confirmed:,}, but there are {dismissed:,}. "
                      "Nothing was changed; look at them again before you decide.")
    database.commit()
    if dismissed == 0:
        raise Problem(409, "Nothing was changed", "These mismatches are settled already.")
    flash(f"Dismissed {dismissed:,} mismatch{'' if dismissed == 1 else 'es'}.")
    return redirect(url_for("causes.show_all"), 303)
