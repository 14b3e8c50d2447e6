"""Settling many unknown effects by the provider's log: paste it, review its records, and confirm.

A provider knows nothing of other effects, so all steps concern one consumer and one effect's name.

What the operator has entered lives in one place, the draft, and a choice belongs to an effect's
key. Each page is made from the draft, and its form sends only changes to it. So neither an old page
nor another log or list of effects can alter a choice. A choice also names the attempt that the
operator saw, because the provider may have accepted a later one.
"""
import json
from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any

from flask import Blueprint, abort, flash, redirect, render_template, request, session, url_for
from werkzeug import Response

from . import _pasted_keys, _unknown
from ._database import Database, Row, connect
from ._memory import Memory
from ._problem import Problem
from ._unknown import UnknownEffect

pages = Blueprint("reconciling", __name__, url_prefix="/effects")

SETTLE_ALL = """
    SELECT action, idem_settle(id, %(consumer)s, 'attempt ' || attempt, action) AS changed
    FROM unnest(%(ids)s::text[], %(attempts)s::int[], %(actions)s::text[])
         confirmed(id, attempt, action)"""

# A record that a restore has made from a provider's file alone may have one of the provider's ids.
RECORDED = """
    SELECT key FROM unnest(%(keys)s::text[]) key, LATERAL (
        SELECT FROM idem_inbox
        WHERE consumer = %(consumer)s AND message_id = 'effect:' || key
          AND fingerprint IS DISTINCT FROM 'from a log' OFFSET 0) record"""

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

Period = tuple[datetime, datetime]


@dataclass(frozen=True)
class Draft:
    """What the operator has entered."""

    log: str = ""
    # The attempts by their keys, which need not be in this log.
    left_out: dict[str, int] = field(default_factory=dict)
    start: str = ""
    end: str = ""


_drafts: Memory[tuple[str | None, ...], Draft] = Memory(20)


class Comparison:
    """Without a name in the URL, this concerns the effects that have no outgoing message."""

    def __init__(self, database: Database, draft: Draft) -> None:
        consumer = request.args["consumer"]
        self.draft = draft
        self.effects = [effect for effect in _unknown.find(database, consumer)
                        if effect.name == request.args.get("name")]
        by_key = {effect.key: effect for effect in self.effects}
        self.uuids = _pasted_keys.uuids(draft.log)
        # With the keys of settled effects, a batch keeps the same records while it is settled.
        self.pasted = pasted = _pasted_keys.match(
            draft.log, by_key.keys() | _recorded(database, self.uuids))
        # Until the operator chooses again, these are neither done nor redone.
        self.tried_again = {key for key, attempt in draft.left_out.items()
                            if key in by_key and key in pasted.records
                            and attempt != by_key[key].attempt}
        # Records may contradict each other, so the effects that have several come first.
        self.matched = sorted((by_key[key] for key in pasted.records if key in by_key),
                              key=lambda effect: (len(pasted.records[effect.key]) == 1,
                                                  effect.key not in self.tried_again))
        self.done = [effect for effect in self.matched if effect.key not in draft.left_out]
        self.others = ([effect for effect in self.matched
                        if draft.left_out.get(effect.key) == effect.attempt]
                       + [effect for effect in self.effects if effect.key not in pasted.records])
        # If no pasted key is the consumer's, a missing key proves nothing.
        self.is_foreign = not (pasted.records or _recorded(database, pasted.other_readings()))

    def redone(self, period: Period | None) -> list[UnknownEffect]:
        """An effect can have happened at any time from its first attempt until its lease ended."""
        return [effect for effect in self.others
                if period and effect.messages and effect.until
                and period[0] <= effect.since and effect.until <= period[1]]

    def decisions(self, period: Period | None) -> dict[str, tuple[int, str]]:
        """The attempt and the action, by the record's id."""
        return ({effect.id: (effect.attempt, "done") for effect in self.done}
                | {effect.id: (effect.attempt, "redo") for effect in self.redone(period)})


def _scope() -> dict[str, Any]:
    return {"consumer": request.args["consumer"], "name": request.args.get("name")}


def _draft_key() -> tuple[str | None, ...]:
    return session["csrf"], *_scope().values()


def _draft() -> Draft:
    return _drafts.get(_draft_key()) or Draft()


def _connect() -> Database:
    database = connect()
    if not (database.reads_contents and database.may_call("idem_settle", request.args["consumer"])):
        raise Problem(403, "This role cannot settle these effects",
                      "That needs an operator who acts for their consumer, on a writable server.")
    return database


def _recorded(database: Database, keys: set[str]) -> set[str]:
    return {row.key for row in database.rows(RECORDED, consumer=request.args["consumer"],
                                             keys=list(keys))}


def _needed(effects: list[UnknownEffect]) -> Period | None:
    """The period that covers them. Pages show whole seconds, so its end is rounded up."""
    ends = [effect.until for effect in effects if effect.messages and effect.until]
    if not ends:
        return None
    return min(effect.since for effect in effects), max(ends) + timedelta(microseconds=999_999)


def _render(template: str, compared: Comparison, **values: object) -> str:
    if not compared.effects:
        raise Problem(404, "None of these effects has an unknown outcome",
                      "They have all been settled.")
    return render_template(template, scope=_scope(), **vars(compared), **values)


def _moment(typed: str) -> datetime:
    try:
        moment = datetime.fromisoformat(typed.removesuffix("UTC").rstrip())
        return moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)
    except (ValueError, OverflowError):
        raise Problem(400, f'"{typed}" is not a time',
                      "Write it as 2030-01-31 14:05, or 2030-01-31 15:05+01:00.") from None


def _period(database: Database, compared: Comparison) -> Period | None:
    """The period for which the operator says that the log is complete, if the log can show that."""
    draft = compared.draft
    if compared.is_foreign or not (draft.start or draft.end):
        return None
    if not (draft.start and draft.end):
        raise Problem(400, "The period is incomplete", "Give both times, or neither.")
    start, end = _moment(draft.start), _moment(draft.end)
    if start >= end:
        raise Problem(400, "The period is empty", "Its start must be before its end.")
    if end > database.now:
        raise Problem(400, "The period ends in the future",
                      "Give the time when the log was exported, and check the time zone.")
    return start, end


def _unlogged(database: Database, log: str, start: datetime, end: datetime) -> list[Row]:
    """Completed effects that the log lacks. Their records do not say which provider they had."""
    completed = database.rows(COMPLETED_IN_PERIOD, consumer=request.args["consumer"],
                              start=start, end=end)
    logged = _pasted_keys.match(log, (effect.key for effect in completed)).records
    return [effect for effect in completed if effect.key not in logged]


def _containing(compared: Comparison, text: str, any_record: bool) -> dict[str, int]:
    """The attempts to leave out. A refused call may have been followed by an accepted one."""
    hits = {effect.key: [record.contains(text) for record in compared.pasted.records[effect.key]]
            for effect in compared.matched}
    found = {key for key in hits if any(hits[key])}
    # If an effect was tried again, the record with the text may be that of the earlier attempt.
    keys = {key for key in found
            if all(hits[key]) or (any_record and key not in compared.tried_again)}
    # A notice travels in the cookie, which is small.
    quoted = f'"{text[:100]}"'
    if not found:
        flash(f"No record contains {quoted} outside its key, so nothing more was left out.",
              "warning")
    if keys:
        flash(f"Left out {len(keys):,} of {len(hits):,} effects for containing {quoted}.")
    if found - keys:
        flash(f"Passed over {len(found - keys):,} with {quoted} in only some records. Effects with "
              "several records come first in the list, for you to decide.", "warning")
    return {effect.key: effect.attempt for effect in compared.matched if effect.key in keys}


def _ticks(name: str) -> set[tuple[str, int]]:
    """The keys and attempts that the form has sent under this name."""
    try:
        return {(key, int(attempt))
                for attempt, key in (tick.split(" ", 1) for tick in request.form.getlist(name))}
    except ValueError:
        abort(400)


def _confirmed() -> dict[str, object]:
    """The decisions that the operator was shown."""
    try:
        decisions = json.loads(request.form["decisions"])
    except (ValueError, RecursionError):
        abort(400)
    return decisions if isinstance(decisions, dict) and decisions else abort(400)


@pages.get("/keys")
def ask() -> str:
    return _render("paste_keys.html", Comparison(_connect(), _draft()))


@pages.post("/keys")
def paste() -> Response:
    _connect()
    _drafts.put(_draft_key(), replace(_draft(), log=request.form["keys"]))
    return redirect(url_for(".review", **_scope()), 303)


@pages.post("/review")
def go_to_step() -> Response:
    step = request.args["step"]
    if step not in ("ask", "review", "confirm"):
        abort(400)
    database, draft, form = _connect(), _draft(), request.form
    # Only a page that has shown a tick can remove it. Sorting lets a key's latest attempt win.
    left_out = dict(sorted((draft.left_out.items() - _ticks("was_left_out")) | _ticks("left_out")))
    if "clear" in form:
        left_out = {}
        flash("Cleared all choices. An effect that matches will be recorded as done unless you "
              "leave it out again.", "warning")
    # Whichever button was pressed, the operator sees what the text has left out.
    if text := form.get("containing", "").strip():
        left_out |= _containing(Comparison(database, draft), text, "any_record" in form)
        step = "review" if step == "confirm" else step
    _drafts.put(_draft_key(), Draft(draft.log, left_out, form.get("start", "").strip(),
                                    form.get("end", "").strip()))
    return redirect(url_for(f".{step}", **_scope()), 303)


def _review(compared: Comparison, problem: Problem | None = None) -> str:
    # A line with many keys is shown once.
    by_records: dict[tuple[str, ...], list[UnknownEffect]] = {}
    for effect in compared.matched:
        texts = tuple(record.text for record in compared.pasted.records[effect.key])
        by_records.setdefault(texts, []).append(effect)
    return _render("review_keys.html", compared, needed=_needed(compared.effects), problem=problem,
                   by_records=by_records)


@pages.get("/review")
def review() -> str:
    return _review(Comparison(_connect(), _draft()))


@pages.get("/confirm")
def confirm() -> str | tuple[str, int]:
    database = _connect()
    compared = Comparison(database, _draft())
    try:
        period = _period(database, compared)
    except Problem as problem:
        return _review(compared, problem), problem.status
    redone = compared.redone(period)
    _unknown.add_excerpts(database, redone)
    return _render(
        "confirm_keys.html", compared, period=period, needed=_needed(compared.others),
        redone=redone, decisions=json.dumps(compared.decisions(period)),
        unlogged=_unlogged(database, compared.draft.log, *period) if period and redone else [])


@pages.post("/confirm")
def settle() -> Response:
    """Records the decisions that the page has shown, and that it would still show."""
    database, confirmed = _connect(), _confirmed()
    compared = Comparison(database, _draft())
    decisions = compared.decisions(_period(database, compared))
    ids = [effect.id for effect in _unknown.in_lock_order(compared.effects)
           if effect.id in decisions and confirmed.get(effect.id) == list(decisions[effect.id])]
    settled = Counter(row.action for row in database.rows(
        SETTLE_ALL, consumer=request.args["consumer"], ids=ids,
        attempts=[decisions[each][0] for each in ids],
        actions=[decisions[each][1] for each in ids]) if row.changed)
    database.commit()
    # For the effects that remain, the same log must not come back without its ticks.
    if settled.total() == len(compared.effects):
        _drafts.forget(_draft_key())
    flash(f"Recorded {settled['done']:,} effect{'' if settled['done'] == 1 else 's'} as done, "
          f"and {settled['redo']:,} will be performed again.")
    if skipped := len(confirmed) - settled.total():
        flash(f"Skipped {skipped:,} that had been settled or tried again meanwhile, "
              "or that you had changed on another page.", "warning")
    return redirect(url_for("causes.show_all"), 303)
