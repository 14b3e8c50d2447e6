"""Dismissed letters, and undoing a dismissal."""
from flask import Blueprint, flash, redirect, render_template, request, url_for
from werkzeug import Response

from ._database import connect
from ._paging import ONE_PAGE, paging
from ._problem import Problem

pages = Blueprint("dismissals", __name__)

DISMISSALS = f"SELECT * FROM idem_dismissals ORDER BY dismissed_at DESC, consumer {ONE_PAGE}"
UNDO = "SELECT idem_undo_dismissal(%(consumer)s, %(at)s) AS restored"


@pages.get("/dismissals")
def show() -> str:
    return render_template("dismissals.html", dismissals=connect().rows(DISMISSALS, **paging()),
                           **paging())


@pages.post("/dismissals")
def undo() -> Response:
    database = connect()
    restored = database.row(UNDO, consumer=request.args["consumer"], at=request.args["at"]).restored
    database.commit()
    if restored == 0:
        raise Problem(409, "Nothing was changed",
                      "These messages have been restored, processed or deleted since.")
    flash(f"Restored {restored:,} message{'' if restored == 1 else 's'}.")
    return redirect(url_for("causes.show_all"), 303)
