"""A runner in a driver's process. Its handler and its publisher run here, by remote control."""
import itertools
import json
import shlex
import subprocess
import threading
import traceback
from base64 import b64decode, b64encode
from contextlib import suppress
from pathlib import Path

from network import in_background

from .checks import TIMEOUT, expect, require, wait_until


class Raise(Exception):
    """Makes the real handler raise: "error", "invalid" or "later", within a "cause" or "group"."""

    def __init__(self, kind="error", text="planned failure", *, after=None, within=None):
        self.fields = {"kind": kind, "text": text, "after": after, "within": within}


class StepFailed(Raise):
    """A statement has failed. Unless this is caught, the real handler raises the real error."""

    def __init__(self):
        super().__init__("last")


class Gate:
    """A handler that waits until the gate is opened."""

    def __init__(self):
        self.arrived = []
        self._opened = threading.Event()

    def __call__(self, attempt):
        self.arrived.append(attempt.id)
        self._opened.wait()

    def wait_for(self, count=1):
        wait_until(lambda: len(self.arrived) >= count)

    def open(self):
        self._opened.set()


class Call:
    """A request to the driver, which runs concurrently with the scenario."""

    def __init__(self, number):
        self.number = number
        self.reply = None
        self.ended = threading.Event()

    def outcome(self):
        """Waits, and returns "returned", "stopped", "unstorable", "cancelled" or "raised"."""
        require(self.ended.wait(TIMEOUT), f"the call has not ended after {TIMEOUT} s")
        return self.reply["outcome"]

    def wait(self):
        require(self.outcome() == "returned", f"the call did not return: {self.reply}")
        return self.reply.get("value")

    def error(self):
        expect(self.outcome(), "raised")
        return self.reply["value"]


def finish(calls):
    """Makes all calls, and then requires that each one returns."""
    for call in list(calls):
        call.wait()


def _encode(body):
    return None if body is None else b64encode(body).decode()


class Callback:
    """A running call of the handler or the publisher, with the message that it was given."""

    def __init__(self, runner, event):
        self._runner, self.key = runner, event["key"]
        self.id, self.headers = event["id"], event["headers"]
        self.body = None if event["body"] is None else b64decode(event["body"])
        self.try_number, self.destination = event.get("try_number"), event.get("destination")

    def sql(self, statement):
        self._step("sql", statement=statement)

    def send(self, body=b"", headers=None):
        """Sends to the destination "out", and returns the outgoing message's id."""
        return self._step("send", body=_encode(body), headers=headers or {})

    def _step(self, action, **fields):
        call = self._runner.call(action, key=self.key, **fields)
        call.ended.wait()
        if call.outcome() != "returned":
            raise StepFailed
        return call.wait()


class Runner:
    def __init__(self, command, environment, handler, publish):
        self.tries, self.published = [], []  # of Callback
        self.log = []  # of (level, text)
        self.stderr, self.callback_errors = [], []
        self._handler, self._publish = handler, publish
        self._calls, self._numbers, self._writing = {}, itertools.count(1), threading.Lock()
        self.process = subprocess.Popen(
            shlex.split(command), env=environment, cwd=Path(__file__).parents[1] / "drivers",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        in_background(self._read)
        in_background(self.stderr.extend, self.process.stderr)

    def create(self, consumer="orders", pool=None, **options):
        """The options have Python's names and units."""
        return self.call("create", consumer=consumer, publishes=bool(self._publish),
                         pool=pool or {}, options=options)

    def start(self):
        return self.call("start")

    def handle(self, message_id, body=b"body", headers=None, *, redelivered=False):
        return self.call("handle", id=message_id, body=_encode(body), headers=headers or {},
                         redelivered=redelivered)

    def receive(self, message_id, body=b"body", headers=None):
        return self.call("receive", id=message_id, body=_encode(body), headers=headers or {},
                         redelivered=False)

    def stop(self):
        return self.call("stop")

    def slots(self):
        return self.call("slots").wait()

    def catch_up(self):
        """Waits until the driver has read all earlier calls."""
        self.slots()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def tried(self):
        return [attempt.id for attempt in self.tries]

    def warnings(self):
        return [text for level, text in self.log if level in ("warning", "error")]

    def logged(self, part):
        return [(level, text) for level, text in self.log if part in text]

    def call(self, action, **fields):
        with self._writing, suppress(BrokenPipeError):
            call = Call(next(self._numbers))
            self._calls[call.number] = call
            print(json.dumps({"call": call.number, "do": action, **fields}),
                  file=self.process.stdin, flush=True)
        return call

    def _read(self):
        for line in self.process.stdout:
            event = json.loads(line)
            match event["event"]:
                case "reply":
                    self._end_call(event["call"], event)
                case "log":
                    self.log.append((event["level"], event["text"]))
                case "try":
                    in_background(self._direct, self._try, Callback(self, event))
                case "publish":
                    in_background(self._direct, self._confirm, Callback(self, event))
        for number in list(self._calls):
            self._end_call(number, {"outcome": "died"})

    def _end_call(self, number, reply):
        call = self._calls.pop(number)
        call.reply = reply
        call.ended.set()

    def _try(self, attempt):
        self.tries.append(attempt)
        attempt.sql(f"INSERT INTO effect VALUES ('{attempt.id}')")
        handler = self._handler
        if isinstance(handler, dict):
            handler = handler.get(attempt.id)
        if isinstance(handler, Raise):
            raise handler
        if isinstance(handler, str):
            attempt.sql(handler)
        elif handler:
            handler(attempt)

    def _confirm(self, outgoing):
        if callable(self._publish):
            self._publish(outgoing)
        self.published.append(outgoing)

    def _direct(self, script, callback):
        try:
            script(callback)
        except Raise as error:
            self.call("raise", key=callback.key, **error.fields)
            return
        except Exception:
            self.callback_errors.append(traceback.format_exc())
        self.call("return", key=callback.key)
