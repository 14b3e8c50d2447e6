"""Puts the pages together and serves them."""
import os
import secrets
import signal
import socket
import sys
from contextlib import closing
from datetime import UTC, datetime

import psycopg
import waitress
from flask import Flask, g, render_template
from werkzeug.exceptions import HTTPException

from . import (
    _causes,
    _correction,
    _dismissals,
    _effects,
    _guard,
    _keys,
    _message,
    _mismatches,
    _overview,
    _reconciling,
    _resubmission,
)
from ._database import Database, disconnect
from ._error_text import with_line_breaks
from ._options import TOKEN_VARIABLE, Options
from ._problem import Problem, explain
from ._states import states

# Well above the largest body, so that the database gets to explain its own limit.
LARGEST_REQUEST = 64 * 1024 * 1024


def relative_time(moment: datetime) -> str:
    seconds = (g.database.now - moment).total_seconds()
    length = abs(seconds)
    if length < 1:
        return "just now"
    if length < 120:
        span = f"{length:.0f} s"
    elif length < 2 * 3600:
        span = f"{length / 60:.0f} min"
    elif length < 48 * 3600:
        span = f"{length / 3600:.0f} hours"
    else:
        span = f"{length / 86400:.0f} days"
    return f"{span} ago" if seconds > 0 else f"in {span}"


def count_of(number: int, noun: str, plural: str = "") -> str:
    return f"1 {noun}" if number == 1 else f"{number:,} {plural or noun + 's'}"


def show_problem(error: Exception) -> tuple[str, int]:
    if isinstance(error, HTTPException):
        error = Problem(error.code or 500, error.name, error.description or "")
    elif isinstance(error, psycopg.Error):
        error = explain(error)
    assert isinstance(error, Problem)
    return render_template("problem.html", problem=error), error.status


def create_app(options: Options, port: int) -> Flask:
    app = Flask(__name__)
    app.config.update(OPTIONS=options, MAX_FORM_MEMORY_SIZE=LARGEST_REQUEST)
    app.jinja_env.trim_blocks = app.jinja_env.lstrip_blocks = True
    app.jinja_env.filters.update(
        relative=relative_time, of=count_of, number="{:,}".format,
        readable=lambda error: with_line_breaks(g.database.readable(error)),
        utc=lambda moment: moment.astimezone(UTC).strftime("%Y-%m-%d %H:%M:%S UTC"))
    app.jinja_env.globals.update(states=states, random_token=secrets.token_urlsafe,
                                 submitted_answers=_effects.submitted_answers)
    app.jinja_env.tests.update(
        settleable=lambda entry: g.database.may_call("idem_settle", entry.consumer))
    _guard.install(app, options, port)
    for module in (_overview, _causes, _dismissals, _effects, _keys, _message, _mismatches,
                   _correction, _reconciling):
        app.register_blueprint(module.pages)
    _resubmission.install(app)
    for kind in (Problem, psycopg.Error, HTTPException):
        app.register_error_handler(kind, show_problem)
    app.teardown_appcontext(disconnect)
    return app


def serve(options: Options) -> None:
    try:
        with closing(Database(options.database)) as database:
            database.find_inbox(options.schema)
    except psycopg.Error as error:
        sys.exit(f"idem-inbox: {str(error).strip()}")
    except Problem as problem:
        # This can be put right without a restart, and the pages say how.
        print(f"idem-inbox: {problem.title}. {problem.advice}", file=sys.stderr)

    family = socket.AF_INET6 if options.address.version == 6 else socket.AF_INET
    try:
        listener = socket.create_server((str(options.address), options.port), family=family)
    except OSError as error:
        sys.exit(f"idem-inbox: cannot listen: {error.strerror}")
    port = listener.getsockname()[1]
    server = waitress.create_server(create_app(options, port), sockets=[listener], threads=8,
                                    max_request_body_size=LARGEST_REQUEST, url_prefix=options.path,
                                    url_scheme="https" if options.is_behind_tls else "http")

    if not options.address.is_loopback and not options.is_behind_tls:
        print("idem-inbox: the console does not encrypt; put it behind a TLS proxy",
              file=sys.stderr)
    # waitress then lets running requests finish, as it does after Ctrl-C.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    # A token that outlives this process must stay out of logs.
    token = f"${TOKEN_VARIABLE}" if TOKEN_VARIABLE in os.environ else options.token
    url = options.external_url or f"http://{options.host_names[0]}:{port}"
    print(f"The console is at {url}/?token={token}", flush=True)
    server.run()
