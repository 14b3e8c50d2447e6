"""A handler of an Inbox that rolls back, and then sends a message."""
from drivers import resolved
from idem_inbox import Message

WRITE = "INSERT INTO effect VALUES ('a')"


def test_it_is_parked_until_it_uses_a_savepoint(driver, world):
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
