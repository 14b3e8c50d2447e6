"""The HTTP service that handlers call. It also tells the suite that a try has begun."""
import threading
from collections import Counter
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Endpoint(ThreadingHTTPServer):
    """A day replaces answer(), which returns the status."""

    request_queue_size = 100

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Request)
        self.answer = lambda: 200
        self.log = []
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def url(self, message_id):
        return f"http://127.0.0.1:{self.server_port}/{message_id}"

    def calls(self):
        """Counts them by message id."""
        return Counter(self.log.copy())

    def close(self):
        self.shutdown()
        self.server_close()


class _Request(BaseHTTPRequestHandler):
    def handle(self):
        with suppress(ConnectionError):  # the caller has died or given up
            super().handle()

    def do_GET(self):
        self.server.log.append(self.path.removeprefix("/"))
        self.send_response(self.server.answer())
        self.send_header("Content-Length", "0")
        self.send_header("Connection", "close")
        self.end_headers()

    def log_message(self, *_):
        pass
