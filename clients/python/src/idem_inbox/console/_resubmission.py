"""Answers the second click of a double click with the result of the first.

The browser discards the first answer. Run again, the same form would find nothing left to do.
"""
import hashlib
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import wraps

from flask import Flask, g, make_response, request, session
from flask.typing import ResponseReturnValue
from werkzeug import Response

# Each form has this hidden field, with a value that is new whenever a page is made.
FORM_FIELD = "form"
REMEMBERED_SECONDS = 60
NOTICES = "_flashes"


@dataclass
class _Submission:
    running: threading.Lock = field(default_factory=threading.Lock)
    expires: float = float("inf")
    response: Response | None = None  # only if it has changed something
    notices: list[tuple[str, str]] = field(default_factory=list)


def _digest() -> bytes:
    """The same form with other input is another submission."""
    fields = request.path, list(request.args.lists()), list(request.form.lists())
    digest = hashlib.sha256(repr(fields).encode())
    for upload in request.files.values():
        digest.update(upload.read())
        upload.seek(0)
    return digest.digest()


class _Submissions:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._recent: dict[bytes, _Submission] = {}

    def _find(self, digest: bytes) -> _Submission:
        with self._lock:
            now = time.monotonic()
            self._recent = {key: each for key, each in self._recent.items() if each.expires > now}
            return self._recent.setdefault(digest, _Submission())

    def once(self, view: Callable[[], ResponseReturnValue]) -> Callable[[], ResponseReturnValue]:
        @wraps(view)
        def answer() -> ResponseReturnValue:
            if FORM_FIELD not in request.form:
                return view()
            submission = self._find(_digest())
            with submission.running:
                if submission.response is None:
                    try:
                        response = make_response(view())
                    finally:
                        submission.expires = time.monotonic() + REMEMBERED_SECONDS
                    if not g.database.has_committed:
                        return response
                    submission.response = response
                    submission.notices = list(session.get(NOTICES, []))
                session[NOTICES] = list(submission.notices)
                first = submission.response
                return Response(first.get_data(), first.status_code, list(first.headers))

        return answer


def install(app: Flask) -> None:
    """Call it once all pages are registered."""
    submissions = _Submissions()
    for rule in app.url_map.iter_rules():
        if rule.methods and "POST" in rule.methods:
            app.view_functions[rule.endpoint] = submissions.once(
                app.view_functions[rule.endpoint])  # type: ignore[arg-type]
