"""A session that routes its flushes to a second engine, as SQLAlchemy's manual shows."""
import pytest
import sqlalchemy.orm
from sqlalchemy import Column, Text

from callbacks import wait_until
from drivers import async_sessions
from idem_inbox import Message
from idem_inbox.database.sqlalchemy_adapter import _warn_of_second_connection
from idem_inbox.sqlalchemy import send
from runners import SESSION_RIGS, AsyncRig
from servers import SCHEMA

pytestmark = pytest.mark.parametrize("rig", SESSION_RIGS, indirect=True)
# Without an order, about half of these would commit their claim first.
IDS = list("abcdefghijklmnop")
FAIL = "SELECT fail('23503')"
Base = sqlalchemy.orm.declarative_base()


class Effect(Base):
    __tablename__ = "effect"
    body = Column(Text, primary_key=True)


class AtCommit(Base):
    __tablename__ = "at_commit"
    statement = Column(Text, primary_key=True)


@pytest.fixture
def routing(rig, world):
    """The class of the sessions that rig.database now makes. The claim is on the reader."""
    engines = [rig.database.kw["bind"], rig.open().kw["bind"]]

    class Routing(sqlalchemy.orm.Session):
        reader, writer = (getattr(each, "sync_engine", each) for each in engines)

        def get_bind(self, *_, **__):
            return self.writer if self._flushing else self.reader

    rig.database = (async_sessions(None, sync_session_class=Routing) if isinstance(rig, AsyncRig)
                    else sqlalchemy.orm.sessionmaker(class_=Routing))
    world.execute("SELECT idem_set_schedule($consumer, '1 hour', '1 hour')")
    _warn_of_second_connection.cache_clear()
    yield Routing if isinstance(rig, AsyncRig) else rig.database.class_
    if hasattr(rig, "runner"):
        rig.stop(rig.runner)
    assert (Routing.reader.pool.checkedout(), Routing.writer.pool.checkedout()) == (0, 0)


def handle_all(rig, world, handler):
    rig.start(world.consumer, handler, slots=2)
    for each in IDS:
        rig.handle(Message(each, ""))


def retry_all(world):
    world.execute("SELECT setval('calls', 1000), idem_age('2 hours')")
    wait_until(lambda: not world.letters())


@pytest.mark.parametrize("writes_in", ["handler", "before_commit"])
def test_a_message_is_kept_if_the_second_connection_cannot_commit(rig, world, routing, writes_in):
    def write(session):
        if body := session.info.pop("body", None):
            session.add_all([Effect(body=body), AtCommit(statement=FAIL)])

    async def handler(session, message):
        session.info["body"] = message.id
        if writes_in == "handler":
            write(session)

    sqlalchemy.event.listen(routing, "before_commit", write)
    handle_all(rig, world, handler)
    assert (sorted(world.letters()), world.effects()) == (IDS, [])
    retry_all(world)
    assert world.effects() == IDS


def test_a_deferred_violation_of_the_claims_connection_leaves_no_work(rig, world, routing):
    async def handler(session, message):
        session.add(Effect(body=message.id))
        await rig.sql(session, "INSERT INTO at_commit VALUES (%s)", FAIL)
        session.info["id"] = message.id

    rolled_back = set()
    sqlalchemy.event.listen(routing, "after_rollback",
                            lambda session: rolled_back.add(session.info.get("id")))
    handle_all(rig, world, handler)
    assert (sorted(world.letters()), world.effects()) == (IDS, [])
    assert rolled_back >= set(IDS)
    retry_all(world)
    assert world.effects() == IDS


def test_only_the_first_use_of_a_second_connection_is_logged(rig, world, routing, caplog):
    async def handler(session, message):
        if message.body:
            session.add(Effect(body=message.id))

    rig.start(world.consumer, handler, slots=2)
    warnings = []
    for message in Message("a", ""), Message("b", "write"), Message("c", "write"):
        rig.handle(message)
        warnings.append(caplog.text.count("second connection"))
    assert (warnings, world.effects(), world.letters()) == ([0, 1, 1], ["b", "c"], {})


def test_a_request_sends_on_the_writers_connection(rig, world, routing):
    def place_order(session):
        session.add(AtCommit(statement="SELECT fail('23503', 1)"))
        connection = session.connection(bind_arguments={"bind": routing.writer})
        send(connection, world.consumer, "out", world.consumer, schema=SCHEMA)
        session.commit()

    def request():
        session = rig.database()
        try:
            rig.run(session.run_sync(place_order) if isinstance(rig, AsyncRig)
                    else place_order(session))
        finally:
            rig.run(session.close())

    with pytest.raises(sqlalchemy.exc.DBAPIError, match="planned failure"):
        request()
    request()
    assert world.value("SELECT count(*) FROM idem_outbox WHERE body = $consumer") == 1


def test_a_handler_may_end_the_second_connections_transaction(rig, world, routing):
    def load(session):
        session.add(Effect(body="a"))
        session.flush()
        session.connection(bind_arguments={"bind": routing.writer}).exec_driver_sql("COMMIT")

    rig.start(world.consumer, lambda session, _: rig.run_sync(session, load), slots=2)
    for _ in range(2):
        rig.handle(Message("a", ""))
    assert (world.effects(), world.letters()) == (["a"], {})
