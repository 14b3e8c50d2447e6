"""The console's command line, and the URLs that a runbook or an alert may hold."""
import os
import re
import subprocess
import sys
from http.client import HTTPConnection
from urllib.parse import urlencode

import pytest
from support import PATIENCE

COMMAND = [sys.executable, "-m", "idem_inbox", "console"]
TOKEN = "t" * 20


class Browser:
    """It comes through a proxy that passes the public host name on."""

    def __init__(self, port):
        self.connection = HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        self.headers = {"Host": "ops.example", "Content-Type": "application/x-www-form-urlencoded"}
        self.page = self.cookie = ""

    def open(self, path, form=None, **query):
        self.connection.request("POST" if form else "GET", f"{path}?{urlencode(query)}",
                                form and urlencode(form), self.headers)
        response = self.connection.getresponse()
        self.page = response.read().decode()
        self.cookie = response.getheader("Set-Cookie", self.cookie)
        self.headers["Cookie"] = self.cookie.split(";")[0]
        return response.status

    def form(self):
        return dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', self.page))


@pytest.fixture(scope="module")
def browser(admin):
    [[schema]] = admin.execute(
        "SELECT pronamespace::regnamespace::text FROM pg_proc WHERE proname = 'idem_version'")
    arguments = ["postgresql://", "--schema", schema, "--listen", "127.0.0.1", "--port", "0",
                 "--allow-remote", "Ops.example"]
    with subprocess.Popen([*COMMAND, *arguments], stdout=subprocess.PIPE, text=True,
                          env={**os.environ, "IDEM_CONSOLE_TOKEN": TOKEN}) as process:
        try:
            link = re.search(r" http://ops.example:(\d+)/\?token=\$IDEM_CONSOLE_TOKEN$",
                             process.stdout.readline())
            made = Browser(int(link[1]))
            assert (made.open("/"), made.open("/", token=TOKEN)) == (403, 303)
            assert "Path=/;" in made.cookie and "Secure" not in made.cookie
            yield made
        finally:
            process.terminate()
    assert process.returncode == 0


def test_links_and_forms(world, browser):
    world.sql("SELECT idem_fail('$name', '$name', 'sold out', 'Dune'::bytea, retry => false)")
    message = {"consumer": world.name, "id": world.name}
    cause = {"consumer": world.name, "entry": "letter", "cause": "sold out"}
    content = {**message, "content": "letter 0"}
    for path, query, text in [
        ("/", {}, "/causes"), ("/causes", {"consumer": world.name, "page": 1}, "sold out"),
        ("/cause", cause, "sold out"), ("/message", message, "Dune"),
        ("/message/body", content, "Dune"), ("/message/correct", content, "Dune"),
    ]:
        assert browser.open(path, **query) == 200 and text in browser.page, path
    assert browser.open("/find", id=world.name) == 302

    for path, query, states in [
        ("/cause", {**cause, "action": "replay"}, ["retrying"]),
        ("/message/settle", {**message, "entry": "letter", "action": "dismiss"}, []),
    ]:
        assert browser.open(path, **query) == 200
        assert browser.open(path, browser.form(), **query) == 303
        assert list(world.letters().values()) == states


def test_remote_access_needs_a_token():
    ended = subprocess.run([*COMMAND, "--allow-remote", "ops.example"], capture_output=True,
                           text=True, timeout=PATIENCE, check=False)
    assert ended.returncode == 2 and "needs a token" in ended.stderr
