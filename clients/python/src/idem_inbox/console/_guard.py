"""Keeps out other users of the machine, and other sites in the operator's browser."""
import hmac
import re
import secrets

from flask import Flask, g, redirect, request, session, url_for
from werkzeug import Response

from ._options import Options
from ._problem import Problem

# The pages have no inline scripts or styles. With nosniff, no stored body can pass for a script.
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'self'; img-src 'self'; "
                               "script-src 'self'; connect-src 'self'; "
                               "form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
}


def _matches(given: str, secret: str) -> bool:
    return hmac.compare_digest(given.encode(), secret.encode())


def install(app: Flask, options: Options, port: int) -> None:
    # Browsers share cookies among ports, so two consoles need two names.
    app.config.update(SECRET_KEY=secrets.token_bytes(32), SESSION_COOKIE_SAMESITE="Lax",
                      SESSION_COOKIE_NAME=f"idem_console_{port}",
                      SESSION_COOKIE_PATH=options.path or "/",
                      SESSION_COOKIE_SECURE=options.is_behind_tls)

    @app.before_request
    def admit() -> Response | None:
        # Another site can point its own name at this address. A tunnel may change the port.
        host = re.sub(r":\d+$", "", request.headers.get("Host", "")).lower()
        if host not in options.host_names:
            raise Problem(400, "Unknown host name",
                          "Use the link that the console printed, or name this host with "
                          "--allow-remote.")
        if request.endpoint == "static":
            return None
        # An error page gives back what was typed, also if the console was restarted meanwhile.
        g.shows_input = bool(request.form)

        # The token becomes a cookie, which takes it out of the address bar.
        if request.method == "GET" and _matches(request.args.get("token", ""), options.token):
            session.setdefault("csrf", secrets.token_urlsafe(24))
            return redirect(url_for("overview.show"), 303)
        if "csrf" not in session:
            raise Problem(403, "This console needs its token",
                          "Open the link that the console printed when it started.")
        if request.method == "POST" and not _matches(request.form.get("csrf", ""), session["csrf"]):
            raise Problem(403, "This form has expired",
                          "Nothing was changed. Go back, reload the page and try again.")
        return None

    @app.after_request
    def add_headers(response: Response) -> Response:
        response.headers.update(HEADERS)
        return response
