"""Runs the programs in programs/, which all do the same.

A program consumes the given queues, or else relays for that sender to amq.topic, with an
effect "email" that does nothing. It keeps printing the state of the first, and how many messages
it has dropped, as in "ready 0". If its publisher is "copied", it uses the one in examples/.

The headers "id" and "key" are a message's id and key. A body is a
job in JSON, which the handler passes to work() of schema.sql. Then it obeys these members:

    crash     end the process
    to        send a message there, with the same headers and properties
    reply     instead, send it to the message's reply_to, through the default exchange
    exchange  its exchange
    size      the length of its body
    padding   the length of a header to send instead
"""
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from waiting import TIMEOUT

PROGRAMS = Path(__file__).with_name("programs")
COMMANDS = {
    "python": [sys.executable, PROGRAMS / "service.py", "threads"],
    "asyncio": [sys.executable, PROGRAMS / "service.py", "asyncio"],
    "node": ["node", PROGRAMS / "service.js"],
    "dotnet": ["dotnet", "dotnet/Service/Service.dll"],
}
LANGUAGES = os.environ["CONSUMERS"].split()
PORT = int(os.environ["AMQP_PORT"])


class Service:
    def __init__(self, language, *names, port=PORT, query="", **settings):
        settings = {"url": f"amqp://127.0.0.1:{port}{query}", "names": names, "slots": 4,
                    "reread": None, "relay": False, "mandatory": True,
                    "publisher": "packaged"} | settings
        directory = Path(tempfile.mkdtemp())
        self._states, self._log = directory / "states", directory / "log"
        with self._states.open("w") as states, self._log.open("w") as log:
            self.process = subprocess.Popen([*COMMANDS[language], json.dumps(settings)],
                                            stdout=states, stderr=log)

    def state(self):
        return self._latest()[0]

    def dropped(self):
        return int(self._latest()[1])

    def log(self):
        return self._log.read_text()

    def _latest(self):
        lines = self._states.read_text().split("\n")[:-1]
        return [*lines[-1].split(), 0] if lines else ["", 0]

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0
