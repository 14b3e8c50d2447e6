"""What happens when a library's private members change. conftest.py checks that none has."""
import subprocess
import sys
from unittest.mock import Mock

import django.db
import pytest
import sqlalchemy

from callbacks import nothing
from idem_inbox import Message
from idem_inbox.database import django_internals, sqlalchemy_internals
from idem_inbox.database.cancel import Canceller
from servers import APP, EXTENSION


@pytest.mark.parametrize("rig", ["sqlalchemy-portable"], indirect=True)
def test_a_changed_pool_is_reported_before_an_outage(rig, world, monkeypatch, unsupported):
    monkeypatch.setattr(sqlalchemy.pool.Pool, "_invalidate", lambda _pool, _first, _second: None)
    rig.start(world.consumer, nothing)
    rig.handle(Message("a"))
    assert unsupported() == ["sqlalchemy"]


def test_an_unknown_size_or_state_is_reported(unsupported):
    assert sqlalchemy_internals.most_connections(Mock(["size"])) is None
    assert not sqlalchemy_internals.is_committed(object())
    assert unsupported() == ["sqlalchemy"] * 2


def test_a_connection_that_django_cannot_check_is_closed(monkeypatch, unsupported):
    wrapper = django.db.connections[EXTENSION]
    wrapper.ensure_connection()
    monkeypatch.delattr(wrapper, "errors_occurred")
    django_internals.close_if_broken(wrapper)
    assert (wrapper.connection, unsupported()) == (None, ["django"])


def test_a_libpq_that_cannot_be_reached_is_reported(monkeypatch, unsupported):
    monkeypatch.setattr("idem_inbox.database.cancel._libpq_of", Mock(side_effect=OSError))
    connection = Mock(["cancel"])
    Canceller(connection).cancel(connection)
    assert (connection.cancel.call_count, unsupported()) == (1, ["psycopg2"])


def test_the_runner_works_without_psycopgs_private_modules(world):
    subprocess.run([sys.executable, "-c", f"""if True:
        import psycopg, sys
        sys.modules["psycopg.waiting"] = None
        from idem_inbox import Message
        from idem_inbox.psycopg import Runner
        with Runner("{APP}", "{world.consumer}",
                    lambda tx, _: tx.execute("INSERT INTO effect VALUES ('a')")) as runner:
            for number in range(20):
                runner.handle(Message(number))"""], check=True, timeout=120)
    assert world.effects() == ["a"] * 20
