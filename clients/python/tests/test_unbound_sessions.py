"""A sessionmaker whose sessions cannot tell the runner which engine has the inbox."""
import pytest
from sqlalchemy import MetaData, Table, text
from sqlalchemy.ext.horizontal_shard import ShardedSession
from sqlalchemy.orm import Session, sessionmaker

from callbacks import wait_until
from drivers import SQLALCHEMY_2
from idem_inbox import Message
from idem_inbox.sqlalchemy import Runner

pytestmark = pytest.mark.parametrize("rig", ["sqlalchemy-portable"], indirect=True)


def record(session, message):
    session.connection().execute(text("INSERT INTO effect VALUES (:id)"), {"id": message.id})


def lines_with(caplog, part):
    return [each.levelname for each in caplog.records if part in each.getMessage()]


def test_binds_alone_get_a_remedy(rig, world, caplog):
    engine = rig.database.kw["bind"]
    sessions = sessionmaker(binds={Table("effect", MetaData()): engine})
    runner = Runner(sessions, world.consumer, record, slots=2)
    rig.closing.callback(runner.stop)
    runner.start(wait=False)
    assert wait_until(lambda: lines_with(caplog, "sessionmaker(engine, binds=")) == ["WARNING"]
    sessions.configure(bind=engine)
    wait_until(lambda: runner.status().state == "ready")
    runner.handle(Message("a", ""))
    assert world.effects() == ["a"]


@pytest.mark.skipif(not SQLALCHEMY_2, reason="SQLAlchemy 1.4 asks the shard_chooser instead")
def test_a_sharded_session_gets_a_remedy(rig, world, caplog):
    class WithDefault(ShardedSession):
        def get_bind(self, mapper=None, *, shard_id=None, **others):
            if mapper is None and shard_id is None:
                return engine
            return super().get_bind(mapper, shard_id=shard_id, **others)

    def runner_on(kind):
        return Runner(sessionmaker(engine, class_=kind, shards={"eu": engine},
                                   shard_chooser=lambda *_, **__: "eu",
                                   execute_chooser=lambda _: ["eu"],
                                   identity_chooser=lambda *_, **__: ["eu"]),
                      world.consumer, record)

    engine = rig.database.kw["bind"]
    waiting = runner_on(ShardedSession)
    rig.closing.callback(waiting.stop)
    waiting.start(wait=False)
    assert wait_until(lambda: lines_with(caplog, "subclass of ShardedSession")) == ["WARNING"]
    waiting.stop()
    with runner_on(WithDefault) as runner:
        runner.handle(Message("a", ""))
    assert world.effects() == ["a"]


def test_a_handlers_own_unbound_session_gets_no_such_advice(rig, world, caplog):
    with Runner(rig.database, world.consumer, lambda *_: Session().connection()) as runner:
        runner.handle(Message("a", ""))
    assert lines_with(caplog, "UnboundExecutionError")
    assert lines_with(caplog, "sessionmaker") == []
