"""Correcting a letter, without changing anything that the operator did not touch."""
import base64
import hashlib
import json
from dataclasses import dataclass
from typing import Any

import psycopg
from flask import Blueprint, flash, redirect, render_template, request
from werkzeug import Response

from ..messages.headers import BYTES, TEXT_BODY
from . import _content
from ._content import LARGEST_SHOWN, MARKER_PREFIX, Content
from ._database import Database, connect
from ._message import message_key, message_url
from ._problem import Problem, explain

pages = Blueprint("correction", __name__)

VISIBLE_CR = "\N{SYMBOL FOR CARRIAGE RETURN}"

CORRECT = """
    SELECT idem_correct(%(id)s::text, %(consumer)s, %(body)s,
                        %(headers)s::jsonb || %(markers)s::jsonb) AS changed"""


@dataclass
class EditableBody:
    """A body as a text area can hold it.

    A browser submits every line break as CR LF, whatever it was given. If the body has one
    kind of line ending, that is put back. Otherwise each CR is shown as a symbol, so
    "a CR LF b LF" appears as "a␍" and "b", and every line keeps its own ending.
    """

    text: str
    newline: str = "\n"
    shows_cr: bool = False

    def to_bytes(self, edited: str) -> bytes:
        edited = edited.replace("\n", self.newline)
        return (edited.replace(VISIBLE_CR, "\r") if self.shows_cr else edited).encode()


def _editable_body(content: Content) -> EditableBody | None:
    text = content.text() if content.size <= LARGEST_SHOWN else None
    if text is None:
        return None
    if "\r" not in text:
        return EditableBody(text)
    if text.count("\r\n") == text.count("\r") == text.count("\n"):
        return EditableBody(text.replace("\r\n", "\n"), newline="\r\n")
    if VISIBLE_CR in text:
        return None
    return EditableBody(text.replace("\r", VISIBLE_CR), shows_cr=True)


def _as_json(fields: dict[str, str]) -> str:
    lines = [f"\n  {json.dumps(name, ensure_ascii=False)}: {value}"
             for name, value in fields.items()]
    return "{" + ",".join(lines) + "\n}"


def _version(content: Content) -> str:
    """Lets the form notice that somebody else has changed the letter."""
    return hashlib.sha256((content.body or b"") + _as_json(content.headers).encode()).hexdigest()


def _submitted(field: str) -> str | None:
    text = request.form.get(field)
    return None if text is None else text.replace("\r\n", "\n")


def _new_body(content: Content) -> bytes | None:
    """None if it is unchanged."""
    editable, edited = _editable_body(content), _submitted("body")
    body = None
    if editable is not None and edited is not None and edited != editable.text:
        body = editable.to_bytes(edited)
    if upload := request.files.get("file"):
        if body is not None:
            raise Problem(400, "You have both edited the body and chosen a file",
                          "Nothing was saved. Save your text, or undo it and choose the file.")
        body = upload.read()
    if body is None:
        return None
    if TEXT_BODY in content.markers and body.decode(errors="replace").encode() != body:
        raise Problem(400, "This file is not text in UTF-8",
                      "The message arrived as text, so its handler expects text.")
    return None if body == content.body else body


def _check_bytes(value: dict[str, Any]) -> dict[str, Any]:
    if value.keys() == {BYTES}:
        try:
            base64.b64decode(value[BYTES], validate=True)
        except (TypeError, ValueError):
            raise ValueError(f"the value of {BYTES} must be in base64") from None
    return value


def _new_headers(content: Content) -> str | None:
    """JSON text, or None if they are unchanged."""
    edited = _submitted("headers")
    if edited is None or edited == _as_json(content.headers):
        return None
    edited = edited if edited.strip() else "{}"
    try:
        fields = json.loads(edited, object_hook=_check_bytes)
        if not isinstance(fields, dict):
            raise ValueError('they must be a JSON object, such as {"type": "order"}')
        if any(name.startswith(MARKER_PREFIX) for name in fields):
            raise ValueError(f"names that begin with {MARKER_PREFIX} are reserved")
    except (ValueError, RecursionError) as error:
        raise Problem(400, "The headers are not valid", "Nothing was saved.", str(error)) from None
    return edited


def _already_settled() -> Problem:
    return Problem(409, "This entry is already settled", "Only an open letter can be corrected.")


def _open_letter(database: Database) -> Content:
    for each in _content.list_some(database, message_key()):
        if each.kind == "letter" and not each.is_closed:
            if content := _content.load(database, message_key(), each.name):
                return content
    raise _already_settled()


def _form(content: Content, problem: Problem | None = None) -> str:
    return render_template(
        "correct.html", key=message_key(), content=content, body=_editable_body(content),
        headers=_as_json(content.headers), version=_version(content), problem=problem)


@pages.get("/message/correct")
def edit() -> str:
    return _form(_open_letter(connect()))


@pages.post("/message/correct")
def save() -> Response | tuple[str, int]:
    """After a failure, the form returns with what the operator typed."""
    database = connect()
    content = _open_letter(database)
    try:
        if request.form["version"] != _version(content):
            raise Problem(409, "The letter has changed since you opened it",
                          "Your text is below. Saving again replaces the newer content.")
        body, headers = _new_body(content), _new_headers(content)
        if body is None and headers is None:
            raise Problem(400, "Nothing to save", "The body and the headers are as they were.")
        changed = database.row(CORRECT, **message_key(), body=body, headers=headers,
                               markers=_as_json(content.markers)).changed
        database.commit()
    except (Problem, psycopg.Error) as error:
        problem = error if isinstance(error, Problem) else explain(error)
        # If the form cannot hold the text any more, the error page shows it.
        if (not database.may_call("idem_correct", request.args["consumer"])
                or "body" in request.form and _editable_body(content) is None):
            raise problem from None
        return _form(content, problem), problem.status
    if not changed:
        raise _already_settled()
    flash("Corrected, and the original is kept. Replay it to try the new content now.")
    return redirect(message_url(), 303)
