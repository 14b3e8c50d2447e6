"""Serves the relays' probes and metrics over HTTP."""
import threading
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ..messages.errors import UsageError
from ..outbox.destinations import OutboxMetrics
from ..psycopg import AsyncRelay

METRICS: list[tuple[str, str, Callable[[OutboxMetrics], float | None]]] = [
    ("published_total", "counter", lambda metrics: metrics.publishing.succeeded),
    ("failures_total", "counter", lambda metrics: metrics.publishing.failed),
    ("dropped_total", "counter", lambda metrics: metrics.dropped),
    ("oldest_unsent_seconds", "gauge", lambda metrics: metrics.oldest_unsent_seconds),
]
LABEL_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


def serve_health(address: tuple[str, int], relays: Sequence[AsyncRelay]) -> None:
    """Answers in the background until the process ends."""
    class Handler(BaseHTTPRequestHandler):
        timeout = 10

        def do_GET(self) -> None:
            status, lines = _answer(self.path.partition("?")[0], relays)
            self.send_response(status)
            self.send_header("Content-Type", "text/plain; charset=utf-8")
            self.end_headers()
            self.wfile.write("".join(line + "\n" for line in lines).encode())

        def log_message(self, format: str, *args: object) -> None:
            """Probes would flood the log."""

    try:
        server = ThreadingHTTPServer(address, Handler)
    except OSError as error:
        raise UsageError(f"cannot listen for --health: {error.strerror}") from None
    threading.Thread(target=server.serve_forever, name="idem_inbox health", daemon=True).start()


def _answer(path: str, relays: Sequence[AsyncRelay]) -> tuple[int, list[str]]:
    if path == "/metrics":
        return 200, _metrics(relays)
    if path not in ("/ready", "/live"):
        return 404, ["The paths are /ready, /live and /metrics."]
    # Without the details, which can name hosts and roles.
    states = {relay.sender: relay.status().state for relay in relays}
    is_well = path == "/live" or set(states.values()) == {"ready"}
    return 200 if is_well else 503, [f"{name!a}: {state}" for name, state in states.items()]


def _metrics(relays: Sequence[AsyncRelay]) -> list[str]:
    lines = []
    for name, kind, read in METRICS:
        lines.append(f"# TYPE idem_inbox_relay_{name} {kind}")
        for relay in relays:
            sender = relay.sender.translate(LABEL_ESCAPES)
            if (value := read(relay.outbox_metrics())) is not None:
                lines.append(f'idem_inbox_relay_{name}{{sender="{sender}"}} {value}')
    return lines
