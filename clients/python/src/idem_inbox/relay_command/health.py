"""Serves the relays' probes and metrics over HTTP."""
import threading
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ..messages.errors import UsageError
from .sender import SenderService

METRICS: list[tuple[str, str, Callable[[SenderService], float]]] = [
    ("published_total", "counter", lambda service: service.dispatcher.published),
    ("failures_total", "counter", lambda service: service.dispatcher.failures),
    ("oldest_unsent_seconds", "gauge", lambda service: service.oldest_seconds),
]
LABEL_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


def serve_health(address: tuple[str, int], services: Sequence[SenderService]) -> None:
    """Answers in the background until the process ends."""
    class Handler(BaseHTTPRequestHandler):
        timeout = 10

        def do_GET(self) -> None:
            status, lines = _answer(self.path.partition("?")[0], services)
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


def _answer(path: str, services: Sequence[SenderService]) -> tuple[int, list[str]]:
    if path == "/metrics":
        return 200, _metrics(services)
    if path not in ("/ready", "/live"):
        return 404, ["The paths are /ready, /live and /metrics."]
    # Without the details, which can name hosts and roles.
    states = {service.consumer.name: service.status().state for service in services}
    is_well = path == "/live" or set(states.values()) == {"ready"}
    return 200 if is_well else 503, [f"{name!a}: {state}" for name, state in states.items()]


def _metrics(services: Sequence[SenderService]) -> list[str]:
    lines = []
    for name, kind, read in METRICS:
        lines.append(f"# TYPE idem_inbox_relay_{name} {kind}")
        for service in services:
            sender = service.consumer.name.translate(LABEL_ESCAPES)
            lines.append(f'idem_inbox_relay_{name}{{sender="{sender}"}} {read(service)}')
    return lines
