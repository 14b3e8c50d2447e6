"""Puts TLS in front of the broker, with a certificate that a test can replace."""
import select
import socket
import ssl
import subprocess
import threading
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer

from settings import port


def make_certificate(path: Path, host: str) -> Path:
    """It is self-signed, and its key is beside it."""
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
         "-nodes", "-subj", f"/CN={path.name}", "-addext", f"subjectAltName=DNS:{host}",
         "-keyout", path.with_suffix(".key"), "-out", path], check=True, capture_output=True)
    return path


class TlsProxy(ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, certificate: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.certificate = certificate
        # For each connection under each certificate, whether the client went on to speak AMQP.
        self.accepted: dict[Path, list[bool]] = defaultdict(list)
        self.clients: set[ssl.SSLSocket] = set()
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class _Connection(BaseRequestHandler):
    server: TlsProxy

    def handle(self) -> None:
        certificate, greeting = self.server.certificate, b""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
        with suppress(OSError):
            client = context.wrap_socket(self.request, server_side=True)
            greeting = client.recv(65536)
        self.server.accepted[certificate].append(bool(greeting))
        if greeting:
            self.server.clients.add(client)
            with client, suppress(OSError):
                _forward(client, greeting)
            self.server.clients.remove(client)


def _forward(client: ssl.SSLSocket, greeting: bytes) -> None:
    with socket.create_connection(("127.0.0.1", port("AMQP"))) as broker:
        broker.sendall(greeting)
        while True:
            for source in select.select([client, broker], [], [])[0]:
                if not (data := source.recv(65536)):
                    return
                (broker if source is client else client).sendall(data)
