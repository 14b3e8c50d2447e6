"""Runners on Django's connections, with a pool where its version has one."""
import os

import django
import pytest
from django.conf import settings
from django.db import DataError, connections, transaction
from django.db.migrations.writer import OperationWriter
from idem_inbox import Message
from idem_inbox.django import InstallInbox, Runner
from support import until

PLAIN = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
DATABASES = {"default": PLAIN}
if django.VERSION >= (5, 1):
    DATABASES["pooled"] = {**PLAIN, "OPTIONS": {"pool": {"min_size": 3}}}
settings.configure(DATABASES={**DATABASES, "other": dict(PLAIN)})
django.setup()


def execute(alias, sql, *values):
    with connections[alias].cursor() as cursor:
        cursor.execute(sql, values)


@pytest.fixture(params=DATABASES)
def alias(request):
    yield request.param
    connections.close_all()
    if request.param == "pooled":
        connections["pooled"].close_pool()


def test_commit_callbacks_may_use_the_database_and_the_runner(world, alias):
    def handler(connection, message):
        assert connection is connections[alias] and connection.in_atomic_block
        execute(alias, world.insert, message.id)
        if message.id == "a":
            connection.on_commit(lambda: execute(alias, world.insert, "b"))
            connection.on_commit(lambda: runner.receive(Message("c")))
            connection.on_commit(connection.close)

    with Runner(alias, world.name, handler, slots=1, observe=world.observe) as runner:
        runner.handle(Message("a"))
        until(lambda: world.done() == ["a", "b", "c"])
    assert not any(world.errors().values())


def test_failures_are_stored_with_djangos_errors(world, alias):
    steps = {"error": lambda: execute(alias, "SELECT 1 / 0"),
             "marked": lambda: transaction.set_rollback(True, alias),
             "closed": connections.close_all, "fine": lambda: None}

    def handler(_connection, message):
        execute(alias, world.insert, message.id)
        steps[message.id]()

    with Runner(alias, world.name, handler, observe=world.observe) as runner:
        for name in steps:
            runner.handle(Message(name, ""))
    assert world.done() == ["fine"] and isinstance(world.errors()["error"], DataError)
    assert world.letters() == {"error": "parked", "marked": "retrying", "closed": "retrying"}


def test_a_view_may_call_the_runner_inside_its_own_transaction(world, alias):
    with Runner(alias, world.name, lambda *_: execute(alias, world.insert, "handler")) as runner:
        with transaction.atomic(alias):
            execute(alias, world.insert, "view")
            runner.handle(Message("a"))
            assert world.done() == ["handler"]
    assert world.done() == ["handler", "view"]


def test_stopping_closes_what_handlers_and_publishers_have_opened(world, monkeypatch):
    def handler(connection, message):
        execute("other", world.insert, "handler")
        runner.send(connection, message, "out", "")

    monkeypatch.setenv("PGAPPNAME", world.name)
    with Runner("default", world.name, handler,
                publish=lambda _: execute("default", world.insert, "publisher")) as runner:
        runner.handle(Message("a"))
        assert world.done() == ["handler", "publisher"] and world.sessions() >= 2
    until(lambda: world.sessions() == 0)


def test_a_squashed_migration_names_the_public_module():
    _text, imports = OperationWriter(InstallInbox("inbox")).serialize()
    assert imports == {"import idem_inbox.django"}
