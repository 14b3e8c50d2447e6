"""Runs a command against failing services on loopback: services.py COMMAND...

The variable INPUTS tells it what to try. Each input has a kind, which selects the libraries, and
an id, "problem|customer". Errors of one library belong together if they have the same problem.
"""
import json
import os
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

# The orders look like HTTP statuses and SQLSTATEs on purpose.
CUSTOMERS = [("alice", "404", "SECRETabc"), ("Bob Sample", "23505", "SECRET_x9"),
             ("Zoë", "0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11", "SECRET-q")]
OWN_ERRORS = {
    "German, invalid": "Überweisung {order} ungültig für „{name}“",
    "German, late": "Überweisung {order} verspätet für „{name}“",
    "Japanese, stock": "注文{order}の在庫が不足「{name}」",
    "Japanese, payment": "注文{order}の決済に失敗「{name}」",
    "unquoted name": "no account for {name}",
}


class Service(BaseHTTPRequestHandler):
    """The path ends in /CUSTOMER/ORDER, and the port decides what goes wrong."""

    def do_GET(self):
        problem = self.server.problem
        if problem == "timeout":
            with suppress(ConnectionError):
                self.rfile.read()
        if problem in ("timeout", "closed"):
            return
        *_, name, order = self.path.partition("?")[0].split("/")
        status = int(problem) if problem.isdigit() else 402
        body = json.dumps({"error": {"customer": name, "order": order, "code": problem}},
                          indent=2).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def serve(problem):
    server = ThreadingHTTPServer(("127.0.0.1", 0), Service)
    server.problem = problem
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def inputs_of(name, order, key, ports):
    for problem, port in ports.items():
        url = f"http://127.0.0.1:{port}/v1/customers/{quote(name)}/{order}?api_key={key}"
        yield "body" if "_" in problem else "http", problem, {
            "url": url, "seconds": 2 if problem == "timeout" else 60}
    yield "json", "HTML", {"text": f"<html><title>{name}</title></html>"}
    yield "json", "truncated", {"text": f'{{"name": "{name}'}
    yield "model", "no name", {"text": json.dumps({"copies": 1, "note": name})}
    yield "model", "no copies", {"text": json.dumps({"name": name})}
    yield "model", "bad copies", {"text": json.dumps({"name": name, "copies": name})}
    row = {"id": order, "name": name, "copies": 1}
    yield "insert", "duplicate", {**row, "id": name}
    yield "insert", "foreign key", {**row, "name": f"new {name}"}
    yield "insert", "too few", {**row, "copies": -len(name)}
    yield "insert", "too many", {**row, "copies": 100 * len(name)}
    yield "insert", "null", {**row, "name": None}
    yield "query", "no invoice table", {"text": "TABLE invoice"}
    yield "query", "no refund table", {"text": "TABLE refund"}
    yield "query", "bad integer", {"text": f"SELECT '{name}'::int"}
    for problem, text in OWN_ERRORS.items():
        yield "own", problem, {"text": text.format(name=name, order=order)}


def main():
    ports = {problem: serve(problem) for problem in
             ["401", "404", "429", "503", "timeout", "closed", "card_declined", "rate_limit"]}
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        ports["refused"] = not_listening.getsockname()[1]
        inputs = [{"kind": kind, "id": f"{problem}|{number}", "input": fields}
                  for number, customer in enumerate(CUSTOMERS)
                  for kind, problem, fields in inputs_of(*customer, ports)]
        sys.exit(subprocess.call(sys.argv[1:], env={**os.environ, "INPUTS": json.dumps(inputs)}))


main()
