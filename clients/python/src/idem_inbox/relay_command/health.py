"""Serves the relays' probes and metrics over HTTP."""
import socket
import sys
import threading
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from ..messages.errors import UsageError
from ..psycopg import AsyncRelay

METRICS: list[tuple[str, str, Callable[[AsyncRelay], float | None]]] = [
    ("ready", "gauge", lambda relay: int(relay.status().state == "ready")),
    ("published_total", "counter", lambda relay: relay.outbox_metrics().publishing.succeeded),
    ("failures_total", "counter", lambda relay: relay.outbox_metrics().publishing.failed),
    ("parked_total", "counter", lambda relay: relay.outbox_metrics().parked),
    ("dropped_total", "counter", lambda relay: relay.outbox_metrics().dropped),
    # Without the database, the last measurement would pass for the present age.
    ("oldest_unsent_seconds", "gauge",
     lambda relay: None if relay.status().state == "waiting_for_database"
     else relay.outbox_metrics().oldest_unsent_seconds),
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

    is_dual = not address[0] and socket.has_dualstack_ipv6()

    class Server(ThreadingHTTPServer):
        address_family = socket.AF_INET6 if is_dual or ":" in address[0] else socket.AF_INET
        # On Windows this option would let a second relay listen on the same port.
        allow_reuse_address = sys.platform != "win32"

        def server_bind(self) -> None:
            if is_dual:
                self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            super().server_bind()

    try:
        server = Server(address, Handler)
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
            if (value := read(relay)) is not None:
                lines.append(f'idem_inbox_relay_{name}{{sender="{sender}"}} {value}')
    return lines
