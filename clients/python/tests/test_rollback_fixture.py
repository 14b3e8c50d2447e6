"""try_once() on sessions that are bound to a transaction, which the test then rolls back."""
import pytest
import sqlalchemy.orm

from callbacks import nothing
from drivers import SQLALCHEMY_2, async_sessions, resolved
from idem_inbox import Message, UsageError
from runners import RIGS, AsyncRig, Sessions

pytestmark = pytest.mark.parametrize(
    "rig", [name for name, (kind, *_) in RIGS.items() if issubclass(kind, Sessions)], indirect=True)
MODES = ["create_savepoint", "conditional_savepoint", "rollback_only"] if SQLALCHEMY_2 else []


@pytest.fixture
def joined(rig):
    """A connection with an open transaction."""
    connection = rig.run(rig.database.kw["bind"].connect())
    rig.run(connection.begin())
    yield connection
    rig.run(connection.close())


def sessions_on(rig, connection, **options):
    make = async_sessions if isinstance(rig, AsyncRig) else sqlalchemy.orm.sessionmaker
    return make(connection, **options)


@pytest.mark.parametrize("mode", [None, *MODES])
def test_tries_share_the_tests_transaction(rig, world, joined, mode):
    async def handler(session, message):
        await rig.sql(session, "INSERT INTO effect VALUES (%s)", message.id)
        await resolved(message.send("out", message.id))
        if message.body:
            await rig.sql(session, message.body)

    def outcome(*message):
        return rig.run(runner.try_once(Message(*message))).outcome

    sessions = sessions_on(rig, joined, **{"join_transaction_mode": mode} if mode else {})
    runner = rig.kind(sessions, world.consumer, rig.callback(handler))
    rig.run(rig.execute(joined, "INSERT INTO effect VALUES ('arranged')"))
    assert [outcome("a"), outcome("a")] == ["claimed", "duplicate"]
    with pytest.raises(sqlalchemy.exc.DBAPIError, match="division by zero"):
        outcome("b", "SELECT 1 / 0")
    assert outcome("b") == "claimed"
    assert rig.run(rig.execute(joined, "SELECT effects()")).scalar() == ["a", "arranged", "b"]
    assert world.effects() == []


def test_such_a_runner_does_not_start(rig, world, joined):
    runner = rig.kind(sessions_on(rig, joined), world.consumer, rig.callback(nothing))
    rig.run(joined.get_transaction().rollback())
    with pytest.raises(UsageError, match="only for try_once"):
        rig.run(runner.start())
