"""Import paths, signatures, the shapes of values, and subclasses."""
import copy
import dataclasses
import inspect
import pickle
import pkgutil
from unittest import mock

import pytest
from idem_inbox import Call, Message, Outgoing, Position, Result, UsageError
from idem_inbox.psycopg import AsyncRunner, Runner
from support import ignore

INBOXES = ("psycopg:Inbox psycopg:AsyncInbox sqlalchemy:Inbox sqlalchemy:AsyncInbox"
           " django:Inbox").split()
RUNNERS = [name.replace("Inbox", "Runner") for name in INBOXES]
SEND = "self tx cause destination body headers=None"
INBOX_METHODS = {
    "__init__": "self database consumer schema=None fingerprint=bytes attempts=None pause=0.2"
                " max_wait=None store_dead=True publish=None retry_for=300 publish_timeout=None"
                " observe=None",
    "process": "self message handler", "process_batch": "self messages handler",
    "retry_due": "self handler limit=100", "run_due": "self handler every=5",
    "act": "self message effect was_done=None on_done=None lease=60",
    "position": "self stream", "sweep": "self older_than=60", "send": SEND,
}
RUNNER_METHODS = {
    "__init__": "self database consumer handler slots=None time_limit=60 grace=20 schema=None"
                " fingerprint=bytes publish=None publish_timeout=30 observe=None",
    "start": "self", "stop": "self", "handle": "self message", "receive": "self message",
    "send": SEND,
}
SIGNATURES = {
    **{f"{kind}.{name}": text for kind in INBOXES for name, text in INBOX_METHODS.items()},
    **{f"{kind}.{name}": text for kind in RUNNERS for name, text in RUNNER_METHODS.items()},
    "psycopg:install": "connection schema=None", "psycopg:install_sql": "schema=None",
    "psycopg:Pool.connection": "self", "psycopg:AsyncPool.connection": "self",
    "django:InstallInbox": "schema=None", "django:reset": "using=default schema=None",
    "rabbitmq:consume": "url queue handler options",
    "rabbitmq:consume_async": "url queue handler exchange= options",
    "rabbitmq:Message": "id body=None headers=None redelivered=False",
    "rabbitmq:Outgoing": "id destination body headers",
}


def find(path):
    return pkgutil.resolve_name(f"idem_inbox.{path}")


def test_signatures_gain_only_optional_parameters():
    for path, text in SIGNATURES.items():
        released = text.split()
        found = [each.name if each.default is each.empty else f"{each.name}={each.default}"
                 for each in inspect.signature(find(path)).parameters.values()]
        assert found[:len(released)] == released, path
        assert all("=" in each for each in found[len(released):]), path


def test_each_module_offers_the_usage_error():
    for module in "psycopg", "sqlalchemy", "django", "rabbitmq":
        assert find(f"{module}:UsageError") is UsageError


@pytest.mark.parametrize(("kind", "fields"), [
    (Message, {"id": "a", "body": "b", "headers": {"c": 1}}),
    (Outgoing, {"id": "a", "destination": "b", "body": b"c", "headers": {}}),
    (Position, {"stream": "a", "position": 1, "after": None, "body": None}),
    (Result, {"verdict": "ack", "outcome": "claimed", "error": None, "value": 1}),
    (Call, {"consumer": "a", "operation": "act", "messages": [], "results": []}),
])
def test_values_keep_their_fields(kind, fields):
    value = kind(**fields)
    assert vars(value) == dataclasses.asdict(value) == fields
    assert value == dataclasses.replace(value) == copy.deepcopy(value)
    assert value == pickle.loads(pickle.dumps(value))


@pytest.mark.parametrize(("module", "names"), [
    ("_messages", "Call Message Outgoing Position Result"),
    ("_headers", "StoredHeaders"),
    ("_errors", "InvalidMessage RetryLater RunnerStopped TransactionEnded UnstorableMessage"
                " UsageError"),
])
def test_what_a_task_queue_has_pickled_still_loads(module, names):
    for name in names.split():
        assert pickle.loads(f"cidem_inbox.{module}\n{name}\n.".encode()).__name__ == name


class Record:
    key = property(lambda _self: b"k")
    properties = "its own"

    def send(self):
        return self


def test_a_message_keeps_what_it_gets_from_a_mixin():
    class Plain(Message):
        pass

    class Mixed(Plain, Record):
        pass

    message = Mixed("a")
    assert (message.key, message.properties, message.send()) == (b"k", "its own", message)


def test_a_message_keeps_what_it_gets_from_a_record():
    record = Record()

    class Wrapper(Message):
        def __getattr__(self, name):
            return getattr(record, name)

    message = Wrapper("a")
    assert (message.key, message.properties, message.send()) == (b"k", "its own", record)


@pytest.mark.parametrize("base", [Message, Outgoing])
def test_a_required_field_of_a_subclass_gets_no_default(base):
    for name in "key", "properties", "idempotency_key":
        subclass = dataclasses.make_dataclass("Own", [name], bases=(base,), kw_only=True,
                                              frozen=base is Outgoing)
        assert dataclasses.fields(subclass)[-1].default is dataclasses.MISSING


@pytest.mark.parametrize("base", [Runner, AsyncRunner])
def test_a_runner_keeps_what_it_gets_from_a_mixin(base):
    names = ["consumer", "publish_timeout", "status", "submit", "try_once"]

    class Service(base, type("Mixin", (), dict.fromkeys(names, "its own"))):
        pass

    assert {getattr(Service("", "c", ignore), name) for name in names} == {"its own"}


def test_a_programs_own_attributes_mean_nothing_to_the_runner(world):
    @dataclasses.dataclass
    class Keyed(Message):
        key: bytes = b""
        properties: object = None

    class Service(Runner):
        status = submit = try_once = require_keys = "its own"

        def __init__(self):
            self.consumer = "the broker's"
            super().__init__("", world.name, self.work)

        def start(self):
            super().start()

        def work(self, tx, message):
            assert message.id != "fails"
            assert pickle.loads(pickle.dumps(message)) == message
            assert set(vars(message)) == {"id", "body", "headers", "try_number"}
            world.work(tx, message)

    assigned = Message("b")
    assigned.key, assigned.properties = b"k", object()
    mocked = mock.Mock(spec=Message, id="c", body=b"", headers={}, redelivered=False)
    with Service() as runner:
        for message in Keyed("fails", "", b"k", {}), Keyed("a", "", b"k", {}), assigned, mocked:
            runner.handle(message)
    assert (world.done(), runner.consumer) == (["a", "b", "c"], "the broker's")
