"""A handler that ends its own transaction."""
import psycopg
import pytest

from drivers import resolved
from idem_inbox import Message, UsageError
from idem_inbox.psycopg import Inbox, Runner
from servers import APP, SCHEMA

WRITE = "INSERT INTO effect VALUES ('a')"


def test_an_inbox_parks_it_until_it_uses_a_savepoint(driver, world):
    async def handler(tx, message):
        runs.append(message.id)
        for statement in statements:
            await resolved(driver.execute(tx, statement))
        await resolved(inbox.send(tx, message, "out", "body"))

    inbox, runs, statements = driver.inbox(world.consumer), [], ["ROLLBACK"]
    verdicts = [driver.run(inbox.process(Message("a", "body"), driver.callback(handler))).verdict
                for _ in range(2)]
    assert (verdicts, runs) == (["dead", "ack"], ["a"])
    assert [is_retried for is_retried, _ in world.letters().values()] == [False]

    statements = ["SAVEPOINT own", WRITE, "ROLLBACK TO own", WRITE]
    world.execute("SELECT idem_replay($consumer)")
    assert driver.run(inbox.retry_due(driver.callback(handler))) == 1
    assert world.effects() == ["a"]


def test_without_the_guard_a_commit_is_reported_and_its_body_kept(world):
    def handler(tx, _message):
        tx.execute(WRITE)
        tx.execute("COMMIT")

    unguarded = f"{APP} options='-c idem_inbox.require_finish=off'"
    with Runner(unguarded, world.consumer, handler) as runner:
        runner.handle(Message("runner", "runner"))
    with psycopg.connect(unguarded) as connection, pytest.raises(UsageError, match="not commit"):
        Inbox(connection, world.consumer, schema=SCHEMA).process(Message("inbox", "inbox"), handler)
    assert (world.effects(), world.dead()) == (["a", "a"], ["inbox", "runner"])
