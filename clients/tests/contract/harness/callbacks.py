"""What a scenario makes the handler, the publisher and an effect do."""
import threading
from base64 import b64decode, b64encode

from waiting import wait_until


class Raise(Exception):
    """Makes the real handler raise: "error", "invalid" or "later", within a "cause" or "group"."""

    def __init__(self, kind="error", text="planned failure", *, after=None, within=None):
        self.fields = {"kind": kind, "text": text, "after": after, "within": within}


class StepFailed(Raise):
    """A step has failed. Unless this is caught, the real handler raises the real error."""

    def __init__(self, error):
        super().__init__("last")
        self.error = error


class Return(Exception):
    """Makes the real callback return a JSON value, or with error an exception of that text."""

    def __init__(self, value=None, *, error=None):
        self.fields = {"value": value} if error is None else {"error": error}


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


def obey(script, name, callback):
    """A script is a function of a Callback, SQL, a Raise or Return, a result, or a dict of them."""
    if isinstance(script, dict):
        script = script.get(name)
    if isinstance(script, Raise | Return):
        raise script
    if isinstance(script, str):
        return callback.sql(script)
    return script(callback) if callable(script) else script


class Mailer:
    """The provider behind an effect. It outlives runners, and knows an email by its text."""

    def __init__(self, perform=None, was_done=None, **options):
        self.options = options if was_done is None else {"was_done": True, **options}
        self.calls, self.questions = [], []  # of Callback
        self._perform, self._was_done = perform, was_done

    def perform(self, outgoing):
        self.calls.append(outgoing)
        obey(self._perform, outgoing.text, outgoing)

    def was_done(self, outgoing):
        self.questions.append(outgoing)
        return obey(self._was_done, outgoing.text, outgoing)

    def called(self):
        return sorted(outgoing.text for outgoing in self.calls)


def encode(body):
    return None if body is None else b64encode(body).decode()


class Callback:
    """A running call of one of the driver's functions, with the message that it was given."""

    def __init__(self, runner, event):
        self._runner, self.key = runner, event["key"]
        self.id, self.headers = event.get("id"), event.get("headers")
        self.body = None if event.get("body") is None else b64decode(event["body"])
        self.try_number, self.message_key = event.get("try_number"), event.get("message_key")
        self.destination, self.context = event.get("destination"), event.get("context")
        self.idempotency_key = event.get("idempotency_key")
        self.properties = {name: value for name, value in (event.get("properties") or {}).items()
                           if value is not None}

    @property
    def text(self):
        return self.body.decode()

    def sql(self, statement, **fields):
        self._step("sql", statement=statement, **fields)

    def send(self, body=b"", headers=None, **fields):
        """Returns the outgoing message's id."""
        return self._step("send", body=encode(body), headers=headers or {}, **fields)

    def act(self, consumer, message_id, **fields):
        return self._step("act", consumer=consumer, id=message_id, **fields)

    def branch(self, script):
        """Runs a function of a Callback in a new task or thread, on the same transaction."""
        self._runner.expect_branch(script)
        self._step("branch")

    def _step(self, action, **fields):
        call = self._runner.call(action, key=self.key, **fields)
        call.ended.wait()
        if call.outcome() != "returned":
            raise StepFailed(call.reply.get("value"))
        return call.wait()
