"""A site made of the manual's recipes, in a real server, and the deploy that it must survive."""
import http.client
import os
import shlex
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import psycopg
import pytest

from callbacks import wait_until

PROGRAMS = {
    "gunicorn": [sys.executable, "-m", "gunicorn", "--bind=unix:http.socket"],
    "uvicorn": [sys.executable, "-m", "uvicorn", "--uds=http.socket"],
    # With Debian's Python and libraries, because conda-forge's build crashes.
    "uwsgi": ["/usr/bin/uwsgi-core", "--plugin=python3", "--http-socket=./http.socket"],
}
# The first mail goes on until the second has been sent, which the test delays until the stop.
MAIL = """
import asyncio, os, pathlib, sys, time

def steps(mail):
    title = mail.body.decode()
    pathlib.Path(f"{{title}} begun").touch()
    while title == "first" and not os.path.exists("second mailed"):
        if sys.modules["{module}"].{runner}.status().state == "stopped":
            pathlib.Path("stopping").touch()
        yield 0.01
    yield 0.2
    pathlib.Path(f"{{title}} mailed").touch()
"""
BLOCKING = """
def send_mail(mail):
    for seconds in steps(mail):
        time.sleep(seconds)
"""
ASYNCHRONOUS = """
async def send_mail(mail):
    for seconds in steps(mail):
        await asyncio.sleep(seconds)
"""


class Site:
    def __init__(self, folder, database, afterwards):
        self.folder, self.database, self._afterwards = folder, database, afterwards
        self.environment = os.environ | {
            "PGDATABASE": database.info.dbname, "HOME": str(folder)}
        (folder / "shop").mkdir()

    def write(self, name, text):
        (self.folder / name).write_text(text)

    def write_mail(self, module, function, runner="runner"):
        self.write("shop/mail.py", MAIL.format(module=module, runner=runner) + function)

    def has(self, name):
        return (self.folder / name).exists()

    def log(self):
        return (self.folder / "log").read_text()

    def titles(self):
        return [title for [title] in self.database.execute("TABLE reservation ORDER BY 1")]

    def serve(self, command):
        program, *arguments = shlex.split(command)
        with open(self.folder / "log", "w") as log:
            self.server = subprocess.Popen(PROGRAMS[program] + arguments, cwd=self.folder,
                                           env=self.environment, stderr=log, start_new_session=True)
        self._afterwards.callback(lambda: print(self.log()))
        self._afterwards.callback(self._kill)
        wait_until(self._is_listening)

    def post(self, path, body):
        """Returns the status. The body is also the webhook's id."""
        with closing(http.client.HTTPConnection("localhost")) as client:
            client.sock = self._connect()
            client.request("POST", path, body, {"Webhook-Id": body, "Connection": "close"})
            return client.getresponse().status

    def post_hook(self, title):
        assert self.post("/hook", title) == 202

    def check_deploy(self, deliver=None):
        """Sends SIGTERM while an effect, a handler and a request are running. All must finish."""
        deliver = deliver or self.post_hook
        deliver("first")
        wait_until(lambda: self.has("first begun"))

        with (ThreadPoolExecutor() as thread, self._session() as holds_handler,
              self._session() as holds_request):
            holds_handler.execute("LOCK TABLE reservation")
            deliver("second")
            wait_until(lambda: self._waits_for(holds_handler))
            holds_request.execute("SELECT idem_claim('request', 'hooks'), idem_finish()")
            request = thread.submit(self.post_hook, "request")
            wait_until(lambda: self._waits_for(holds_request))

            self.server.terminate()
            time.sleep(1)  # a server that does not wait for requests has cut this one off by now
            holds_request.commit()
            request.result()
            wait_until(lambda: self.has("stopping") or self.server.poll() is not None)
        self.server.wait(60)

        assert (self.has("first mailed"), self.has("second mailed")) == (True, True)
        assert self.titles() == ["first", "second"]
        self.database.execute("SELECT idem_age('1 hour')")
        assert self.database.execute("TABLE idem_attention").fetchall() == []

    def _session(self):
        return psycopg.connect(dbname=self.database.info.dbname)

    def _waits_for(self, session):
        return self.database.execute(
            "SELECT FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))",
            [session.info.backend_pid]).rowcount

    def _connect(self):
        client = socket.socket(socket.AF_UNIX)
        self._afterwards.enter_context(client).settimeout(60)
        client.connect(str(self.folder / "http.socket"))
        return client

    def _is_listening(self):
        if self.server.poll() is not None:
            pytest.fail("the server has ended")
        with suppress(OSError), self._connect():
            return True

    def _kill(self):
        with suppress(ProcessLookupError):
            os.killpg(self.server.pid, signal.SIGKILL)
        self.server.wait()
