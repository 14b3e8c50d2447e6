"""What each library's send() takes for a transaction, and mistakes in sending."""
import asyncio
import uuid

import django.db
import psycopg
import pytest
import sqlalchemy.orm

import idem_inbox.django
import idem_inbox.sqlalchemy
from drivers import SQLALCHEMY_2
from idem_inbox import Effect, Message, Properties, UsageError
from idem_inbox.psycopg import AsyncRunner, Inbox, Runner, send, send_async
from servers import APP, EXTENSION, PORTABLE


def unsent(world):
    return world.value("SELECT count(*) FROM idem_outbox JOIN idem_consumer USING (consumer_id)"
                       " WHERE name = $consumer")


async def nothing(*_):
    pass


def test_psycopg_needs_a_transaction(world, connection):
    async def send_twice():
        async with await psycopg.AsyncConnection.connect(APP, autocommit=True) as other:
            with pytest.raises(UsageError, match="send_async"):
                send(other, world.consumer, "out", "")
            with pytest.raises(UsageError, match="open transaction"):
                await send_async(other, world.consumer, "out", "")

    asyncio.run(send_twice())
    with pytest.raises(UsageError, match="open transaction"):
        send(connection, world.consumer, "out", "")
    with psycopg.connect(APP, row_factory=psycopg.rows.dict_row) as implicit:
        send(implicit, world.consumer, "out", None)
        assert unsent(world) == 0
    assert unsent(world) == 1


def test_sqlalchemy_takes_sessions_and_connections(world):
    def send_in(tx):
        idem_inbox.sqlalchemy.send(tx, world.consumer, "out", "")

    engine = sqlalchemy.create_engine(
        f"postgresql+psycopg{'' if SQLALCHEMY_2 else 2}://app@/{EXTENSION}",
        poolclass=sqlalchemy.pool.NullPool)
    with engine.begin() as connection:
        send_in(connection)
    scoped = sqlalchemy.orm.scoped_session(sqlalchemy.orm.sessionmaker(engine))
    send_in(scoped)
    scoped.commit()
    autocommit = engine.execution_options(isolation_level="AUTOCOMMIT")
    with engine.connect() as idle, sqlalchemy.orm.Session(autocommit) as session:
        for tx in (idle, session, engine):
            with pytest.raises(UsageError):
                send_in(tx)
    assert unsent(world) == 2


def test_django_needs_atomic(world):
    for alias, remedy in [(EXTENSION, "atomic"), ("unknown", "alias")]:
        with pytest.raises(UsageError, match=remedy):
            idem_inbox.django.send(alias, world.consumer, "out", "")
    with django.db.transaction.atomic(EXTENSION):
        idem_inbox.django.send(EXTENSION, world.consumer, "out", "")
    assert unsent(world) == 1


def test_bad_properties_leave_the_transaction_usable(world, connection):
    with connection.transaction():
        for bad in ({"type": "t"}, Properties(correlation_id=7), Properties(timestamp=1700000000)):
            with pytest.raises(UsageError, match="propert"):
                send(connection, world.consumer, "out", "", properties=bad)
        send(connection, world.consumer, "out", "")
    assert unsent(world) == 1


def test_a_forgotten_await_fails_the_try(world):
    async def handler(_tx, message):
        message.send("out", "")

    with pytest.raises(UsageError, match="await"):
        asyncio.run(AsyncRunner(APP, world.consumer, handler).try_once(Message("a")))
    with pytest.raises(UsageError, match="inside a runner's handler"):
        Message("a").send("out", "")


@pytest.mark.parametrize(("kind", "effects"), [
    (Runner, {"email": nothing}), (AsyncRunner, {"email": print}), (Runner, {"email": "send"}),
    (AsyncRunner, {"email": Effect(nothing, bool)}), (Runner, {"email": lambda tx, mail: None}),
    (Runner, [print])])
def test_an_effect_that_cannot_be_called_is_refused_at_once(kind, effects):
    with pytest.raises(UsageError, match="effect"):
        kind(APP, "c", print, effects=effects)


def test_act_in_a_handler_fails_only_if_it_would_wait(world, connection):
    acted = []

    def handler(_tx, message):
        with psycopg.connect(dbname=PORTABLE, user="app") as elsewhere:
            for each in (elsewhere, connection):
                Inbox(each, world.consumer, schema="In box").act(message, acted.append)

    with pytest.raises(UsageError, match="effects"):
        Runner(APP, world.consumer, handler).try_once(Message("a"))
    assert len(acted) == 1


def named(name):
    return {"properties": Properties(id_name=name)}


def test_a_name_may_be_a_number_or_a_uuid_and_is_not_passed_on(world):
    def handler(_tx, message):
        for name in (0, uuid.UUID(int=1)):
            message.send("email", "", **named(name))

    def sent_with_texts(_tx, message):
        for name in ("0", str(uuid.UUID(int=1))):
            message.send("email", "", **named(name))

    def sent_by(function):
        runner = Runner(APP, world.consumer, function, effects={"email": print})
        sent = runner.try_once(Message("a")).sent
        world.execute("SELECT idem_sent(%s::text[]::uuid[])", [each.id for each in sent])
        world.execute("SELECT idem_forget('a', $consumer)")
        return [(each.id, each.idempotency_key, each.properties) for each in sent]

    first, second = sent_by(handler)
    assert sent_by(sent_with_texts) == [first, second]
    assert first[:2] != second[:2] and first[2] == Properties()
