"""A runner in a driver's process. Its handler and its publisher run here, by remote control."""
import itertools
import json
import subprocess
import threading
import traceback
from contextlib import suppress
from pathlib import Path

from network import in_background
from waiting import TIMEOUT, expect, require

from .callbacks import Callback, Raise, Return, encode, obey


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


def expect_to_wait(calls):
    expect([call.reply for call in calls], [None] * len(calls))


def _message(message_id, body=b"body", headers=None, *, redelivered=False, key=None, **fields):
    if key is not None:
        fields["message_key"] = {"base64": encode(key)} if isinstance(key, bytes) else key
    return {"id": message_id, "body": encode(body), "headers": headers or {},
            "redelivered": redelivered, **fields}


class Runner:
    def __init__(self, command, environment, handler, publish):
        self.tries, self.published = [], []  # of Callback
        self.log = []  # of (level, text)
        self.stderr, self.callback_errors = [], []
        self._handler, self._publish = handler, publish
        self._scripts = {"try": self._try, "publish": self._confirm}
        self._calls, self._numbers, self._writing = {}, itertools.count(1), threading.Lock()
        self.process = subprocess.Popen(
            command, env=environment, cwd=Path(__file__).parents[1] / "drivers",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        in_background(self._read)
        in_background(self.stderr.extend, self.process.stderr)

    def create(self, consumer="orders", pool=None, mailer=None, mailers=None, **options):
        """The options have Python's names and units.

        mailers become the effects of their names, and a single mailer the effect "email".
        """
        fields = {name: options.pop(name) for name in ("find_id", "find_key", "relay", "returns")
                  if name in options}
        if mailers := {"email": mailer} if mailer else mailers:
            self._scripts |= {"perform": lambda each: mailers[each.destination].perform(each),
                              "was_done": lambda each: mailers[each.destination].was_done(each)}
            fields["effects"] = {name: each.options for name, each in mailers.items()}
        return self.call("create", consumer=consumer, publishes=bool(self._publish),
                         pool=pool or {}, options=options, **fields)

    def start(self, **fields):
        return self.call("start", **fields)

    def handle(self, *message, **fields):
        return self.call("handle", **_message(*message, **fields))

    def submit(self, *message, **fields):
        """Like handle(), but the runner gets such calls in the order in which they are made."""
        return self.handle(*message, in_order=True, **fields)

    def receive(self, *message, **fields):
        return self.call("receive", **_message(*message, **fields))

    def run_due(self, seconds, **fields):
        return self.call("run_due", seconds=seconds, **fields)

    def try_once(self, *message, **fields):
        return self.call("try_once", **_message(*message, **fields))

    def transaction(self, script):
        """Runs a function of a Callback in a transaction of the application, one at a time."""
        self._scripts["transaction"] = script
        return self.call("transaction")

    def expect_branch(self, script):
        """For Callback.branch(), one at a time."""
        self._scripts["branch"] = script

    def status(self, member="state"):
        return self.call("status").wait()[member]

    def outbox_metrics(self):
        return self.call("outbox_metrics").wait()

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
            if not line.endswith("\n"):  # the driver was killed while it wrote this
                break
            event = json.loads(line)
            match event["event"]:
                case "reply":
                    self._end_call(event["call"], event)
                case "log":
                    self.log.append((event["level"], event["text"]))
                case name:
                    in_background(self._direct, self._scripts[name], Callback(self, event))
        for number in list(self._calls):
            self._end_call(number, {"outcome": "died"})

    def _end_call(self, number, reply):
        call = self._calls.pop(number)
        call.reply = reply
        call.ended.set()

    def _try(self, attempt):
        self.tries.append(attempt)
        attempt.sql(f"INSERT INTO effect VALUES ('{attempt.id}')")
        obey(self._handler, attempt.id, attempt)

    def _confirm(self, outgoing):
        if callable(self._publish):
            self._publish(outgoing)
        self.published.append(outgoing)

    def _direct(self, script, callback):
        value = None
        try:
            value = script(callback)
        except Raise as error:
            self.call("raise", key=callback.key, **error.fields)
            return
        except Return as ending:
            self.call("return", key=callback.key, **ending.fields)
            return
        except Exception:
            self.callback_errors.append(traceback.format_exc())
        self.call("return", key=callback.key, value=value)
