"""A message's key survives a copy, and one that a runner ignores is reported."""
import copy
import pickle
from dataclasses import asdict, dataclass, replace

import pytest

from idem_inbox import Message, Outgoing, Properties
from idem_inbox.psycopg import Runner
from servers import APP

PAID = Properties(type="paid")


class Plain(Message):
    pass


@dataclass
class WithField(Message):
    key: str = "k"

    def __post_init__(self):
        self.body = self.body or "empty"


def assigned(name):
    message = Message(name)
    message.key = "k"
    return message


def overtakers(world, make, **options):
    """Returns the messages that are processed after the first has failed."""
    done = []

    def handler(_tx, message):
        assert message.id != "a"
        done.append(message.id)

    with Runner(APP, world.consumer, handler, **options) as runner:
        for name in "abc":
            runner.handle(make(name))
    return done


@pytest.mark.parametrize("kind", [Message, Plain])
@pytest.mark.parametrize("duplicate", [replace, copy.copy, copy.deepcopy,
                                       lambda message: pickle.loads(pickle.dumps(message))])
def test_a_copy_keeps_what_the_constructor_was_given(kind, duplicate):
    made = duplicate(kind("a", "b", key=1000, properties=PAID, redelivered=True))
    assert (made.key, made.properties, made.redelivered) == (1000, PAID, True)
    assert asdict(made) == {"id": "a", "body": "b", "headers": None}
    assert [replace(made, key=key).key for key in ("other", None)] == ["other", None]


def test_a_copy_of_an_outgoing_message_does_too():
    made = replace(Outgoing("a", "out", b"", {}, properties=PAID, idempotency_key="i"), body=b"x")
    assert (made.body, made.properties, made.idempotency_key) == (b"x", PAID, "i")


def test_a_subclass_gets_no_argument_that_it_does_not_name():
    class Keyed(Message):
        def __init__(self, id, body=None, **options):
            super().__init__(id, body, key=id, **options)

    assert replace(Keyed("a"), id="b").key == "b"


def test_a_copy_waits_behind_its_key(world, caplog):
    assert overtakers(world, lambda name: replace(Message(name, key="k"), body="x")) == []
    assert "ignores a key" not in caplog.text


@pytest.mark.parametrize("make", [assigned, WithField])
def test_an_ignored_key_is_reported_once(world, caplog, make):
    assert overtakers(world, make) == ["b", "c"]
    assert caplog.text.count("ignores a key") == 1


def test_nothing_is_reported_if_find_key_gives_the_order(world, caplog):
    assert overtakers(world, assigned, find_key=lambda _: "k") == []
    assert "ignores a key" not in caplog.text
