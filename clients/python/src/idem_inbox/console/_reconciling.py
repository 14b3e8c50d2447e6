"""Settling many unknown effects by the provider's log.

Each form carries the pasted text on, so that no step redoes an effect that the provider has. A
provider knows nothing of other effects, so all steps concern one consumer and one effect's name.
"""
import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from flask import Blueprint, abort, flash, redirect, render_template, request, url_for
from werkzeug import Response

from . import _pasted_keys, _unknown
from ._database import Database, Row, connect
from ._problem import Problem
from ._unknown import UnknownEffect

pages = Blueprint("reconciling", __name__, url_prefix="/effects")

SETTLE_ALL = """
    SELECT count(*) FILTER (WHERE idem_settle(id, %(consumer)s, 'attempt ' || attempt, %(action)s))
           AS settled
    FROM unnest(%(ids)s::text[], %(attempts)s::int[]) confirmed(id, attempt)"""

# A record that a restore has made from a provider's file alone may have one of the provider's ids.
IS_ANY_RECORDED = """
    SELECT key FROM unnest(%(keys)s::text[]) key, LATERAL (
        SELECT FROM idem_inbox
        WHERE consumer = %(consumer)s AND message_id = 'effect:' || key
          AND fingerprint IS DISTINCT FROM 'from a log' OFFSET 0) record
    LIMIT 1"""

# An effect that an operator has settled may have been canceled. The latest comes first.
COMPLETED_IN_PERIOD = """
    SELECT substr(message_id::text, 8) AS key, completed_at FROM idem_inbox r
    WHERE consumer = %(consumer)s AND starts_with(message_id::text, 'effect:')
      AND state = 'completed' AND attempt IS NOT NULL AND fingerprint IS NULL
      AND received_at >= %(start)s AND completed_at <= %(end)s
      AND NOT EXISTS (SELECT FROM idem_resolution
                      WHERE consumer = %(consumer)s AND message_id::text = r.message_id::text
                        AND changed AND action IN ('done', 'complete'))
    ORDER BY completed_at DESC"""

Attempts = dict[str, int]  # by the record's id


@dataclass
class Comparison:
    pasted: _pasted_keys.Match
    matching: list[UnknownEffect]
    others: list[UnknownEffect]
    is_foreign: bool  # no pasted key is the consumer's, so a missing key proves nothing

    @property
    def needed(self) -> tuple[datetime, datetime] | None:
        """The period that covers the others. Pages show whole seconds, so its end is rounded up."""
        ends = [effect.until for effect in self.others if effect.messages and effect.until]
        return (self.others[0].since, max(ends) + timedelta(microseconds=999_999)) if ends else None


def _connect() -> Database:
    database = connect()
    if not (database.reads_contents and database.may_call("idem_settle", request.args["consumer"])):
        raise Problem(403, "This role cannot settle these effects",
                      "That needs an operator who acts for their consumer, on a writable server.")
    return database


def _is_any_recorded(database: Database, consumer: str, keys: set[str]) -> bool:
    return bool(keys and database.rows(IS_ANY_RECORDED, consumer=consumer, keys=list(keys)))


def _compare(database: Database) -> Comparison:
    """Without a name in the URL, this concerns the effects that have no outgoing message."""
    consumer = request.args["consumer"]
    effects = [effect for effect in _unknown.find(database, consumer)
               if effect.name == request.args.get("name")]
    pasted = _pasted_keys.match(request.form.get("keys", ""), (effect.key for effect in effects),
                                set(request.form.getlist("omit", type=int)))
    is_foreign = not (pasted.keys or pasted.omitted
                      or _is_any_recorded(database, consumer, pasted.uuids)
                      or _is_any_recorded(database, consumer, pasted.other_readings()))
    return Comparison(pasted, [effect for effect in effects if effect.key in pasted.keys],
                      [effect for effect in effects if effect.key not in pasted.keys], is_foreign)


def _render(template: str, compared: Comparison, **values: object) -> str:
    if not compared.matching and not compared.others:
        raise Problem(404, "None of these effects has an unknown outcome",
                      "They have all been settled.")
    scope = {"consumer": request.args["consumer"], "name": request.args.get("name")}
    return render_template(template, scope=scope, needed=compared.needed, **vars(compared),
                           **values)


def _attempts_of(effects: list[UnknownEffect]) -> Attempts:
    return {effect.id: effect.attempt for effect in effects}


def _preview(compared: Comparison, **values: object) -> str:
    return _render("compare_keys.html", compared,
                   attempts=json.dumps(_attempts_of(compared.matching)), **values)


def _confirmed() -> Attempts:
    """The attempts that the operator was shown."""
    try:
        attempts = json.loads(request.form["attempts"])
    except (ValueError, RecursionError):
        abort(400)
    return attempts if isinstance(attempts, dict) and attempts else abort(400)


def _settle(database: Database, effects: list[UnknownEffect], confirmed: Attempts, action: str,
            report: str) -> str:
    """Settles the effects that the operator has confirmed, unless they have a new attempt."""
    attempts = {effect.id: effect.attempt for effect in _unknown.in_lock_order(effects)
                if confirmed.get(effect.id) == effect.attempt}
    settled = database.row(SETTLE_ALL, consumer=request.args["consumer"], action=action,
                           ids=list(attempts), attempts=list(attempts.values())).settled
    report = report.format(f"{settled:,} effect{'' if settled == 1 else 's'}")
    if skipped := len(confirmed) - settled:
        report += f" Skipped {skipped:,} that had been settled or tried again since the preview."
    return report


def _moment(field: str) -> datetime:
    typed = request.form[field].strip()
    try:
        moment = datetime.fromisoformat(typed.removesuffix("UTC").rstrip())
        return moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)
    except (ValueError, OverflowError):
        raise Problem(400, f'"{typed}" is not a time',
                      "Write it as 2030-01-31 14:05, or 2030-01-31 15:05+01:00.") from None


def _period(database: Database, compared: Comparison) -> tuple[datetime, datetime]:
    """The period for which the operator says that the pasted log is complete."""
    if not compared.pasted.lines:
        raise Problem(400, "Nothing is redone by an empty log",
                      "If the provider accepted no call in that period, paste an earlier key.")
    if compared.is_foreign:
        raise Problem(400, "Nothing is redone by a log that has no key of this consumer",
                      "If the provider accepted no call in that period, paste an earlier key.")
    start, end = _moment("start"), _moment("end")
    if start >= end:
        raise Problem(400, "The period is empty", "Its start must be before its end.")
    if end > database.now:
        raise Problem(400, "The period ends in the future",
                      "Give the time when the log was exported, and check the time zone.")
    return start, end


def _covered(effects: list[UnknownEffect], start: datetime, end: datetime) -> list[UnknownEffect]:
    """An effect can have happened at any time from its first attempt to the end of its lease."""
    return [effect for effect in effects
            if effect.messages and effect.until and start <= effect.since and effect.until <= end]


def _unlogged(database: Database, start: datetime, end: datetime) -> list[Row]:
    """Completed effects that the log lacks. Their records do not say which provider they had."""
    completed = database.rows(COMPLETED_IN_PERIOD, consumer=request.args["consumer"],
                              start=start, end=end)
    logged = _pasted_keys.match(request.form["keys"], (effect.key for effect in completed)).keys
    return [effect for effect in completed if effect.key not in logged]


@pages.get("/keys")
def ask() -> str:
    return _render("paste_keys.html", _compare(_connect()))


@pages.post("/keys")
def compare() -> str:
    return _preview(_compare(_connect()))


@pages.post("/done")
def record_done() -> Response | str:
    database = _connect()
    compared, confirmed = _compare(database), _confirmed()
    omitted_keys = {key for line in compared.pasted.omitted for key in line.keys}
    left_out = confirmed.keys() & {each.id for each in compared.others if each.key in omitted_keys}
    report = _settle(database, compared.matching,
                     {record: confirmed[record] for record in confirmed.keys() - left_out},
                     "done", "Recorded {} as done.")
    if left_out:
        report += f" Left out {len(left_out):,}."
    left = _compare(database)
    page = _preview(left, report=report) if left.matching or left.others else None
    database.commit()
    if page:
        return page
    flash(report)
    return redirect(url_for("causes.show_all"), 303)


@pages.post("/others")
def confirm_redo() -> str | tuple[str, int]:
    """After a mistake in the period, the form returns with the pasted keys."""
    database = _connect()
    compared = _compare(database)
    try:
        start, end = _period(database, compared)
    except Problem as problem:
        return _preview(compared, problem=problem), problem.status
    covered = _covered(compared.others, start, end)
    return _render("redo_others.html", compared, start=start, end=end, covered=len(covered),
                   unlogged=_unlogged(database, start, end) if covered else [],
                   listing=_unknown.one_page(database, covered),
                   attempts=json.dumps(_attempts_of(covered)))


@pages.post("/redo")
def redo() -> Response:
    database = _connect()
    compared = _compare(database)
    # A lease can be renewed without a new attempt, so the period is checked again.
    covered = _covered(compared.others, *_period(database, compared))
    report = _settle(database, covered, _confirmed(), "redo", "{} will be performed again.")
    database.commit()
    flash(report)
    return redirect(url_for("causes.show_all"), 303)
