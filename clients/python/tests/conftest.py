import faulthandler
import os
import sys
import uuid

import psycopg
import pytest

from drivers import DRIVERS
from idem_inbox.messages.log import log_unsupported
from runners import RIGS
from servers import EXTENSION, require_broker, require_pooler, databases


@pytest.fixture(scope="session")
def real_stderr(pytestconfig):
    with pytestconfig.pluginmanager.getplugin("capturemanager").global_and_fixture_disabled():
        return os.dup(sys.__stderr__.fileno())


@pytest.fixture(autouse=True)
def deadline(real_stderr):
    """A runner waits for ever by design, so a failing test could hang the whole suite."""
    faulthandler.dump_traceback_later(300, exit=True, file=real_stderr)
    yield
    faulthandler.cancel_dump_traceback_later()


@pytest.fixture(scope="session", autouse=True)
def server():
    with databases() as info:
        yield info


@pytest.fixture(autouse=True)
def unsupported(caplog):
    """Returns the libraries whose internals the package has missed. Only its callers expect any."""
    def libraries():
        records = caplog.get_records("call")
        log_unsupported.cache_clear()
        return [each.library for each in records if each.funcName == "log_unsupported"]

    yield libraries
    if log_unsupported.cache_info().currsize:
        pytest.fail(f"private members have changed in {libraries()}")


@pytest.fixture
def amqp_url():
    return require_broker()


@pytest.fixture(scope="session", params=DRIVERS)
def driver(request):
    if "pgbouncer" in request.param:
        require_pooler()
    kind, edition, options = DRIVERS[request.param]
    made = kind(edition, **options)
    made.edition = edition
    yield made
    made.close()


@pytest.fixture(params=RIGS)
def rig(request, monkeypatch):
    if "pgbouncer" in request.param:
        require_pooler()
    monkeypatch.setattr("idem_inbox.runner.lifecycle.POLL_SECONDS", 0.02)
    monkeypatch.setattr("idem_inbox.database.time_limits.UNWIND_SECONDS", 0.2)
    kind, edition, address = RIGS[request.param]
    made = kind(edition, **address)
    with made.closing:
        yield made


class World:
    """A new consumer, and a second session that sees what became of its messages."""

    def __init__(self, edition):
        self.consumer = uuid.uuid4().hex
        self.other = psycopg.connect(dbname=edition, autocommit=True)
        self.execute("SELECT start_scenario(), idem_register($consumer, owner => 'app')")

    def expand(self, sql):
        return sql.replace("$consumer", f"'{self.consumer}'")

    def execute(self, sql, *values):
        return self.other.execute(self.expand(sql), values or None)

    def value(self, sql):
        return self.execute(sql).fetchone()[0]

    def effects(self):
        return self.value("SELECT effects()")

    def dead(self):
        return self.value("SELECT dead($consumer)")

    def letters(self):
        """The open ones that are listed: by id, whether each will be retried, and its error."""
        return {key: (again, error) for key, again, error in self.execute(
            "SELECT message_id::text, state = 'retrying', error FROM idem_attention"
            " WHERE consumer = $consumer")}

    def hurry(self):
        self.execute("SELECT idem_set_schedule($consumer, '10 ms', '20 ms', '1 hour')")


@pytest.fixture
def world(request):
    editions = [request.getfixturevalue(name).edition for name in ("driver", "rig")
                if name in request.fixturenames]
    made = World(editions[0] if editions else EXTENSION)
    yield made
    made.other.close()


@pytest.fixture
def connection():
    with psycopg.connect(dbname=EXTENSION, user="app", autocommit=True) as made:
        yield made


@pytest.fixture
def call(driver, world):
    """Calls a method of a new inbox, adapting the callbacks to the driver."""
    def adapt(value):
        return driver.callback(value) if callable(value) else value

    def run(method, *arguments, inbox=None, **options):
        made = driver.inbox(world.consumer, **{k: adapt(v) for k, v in (inbox or {}).items()})
        return driver.run(getattr(made, method)(
            *map(adapt, arguments), **{k: adapt(v) for k, v in options.items()}))
    return run
