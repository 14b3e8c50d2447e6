"""A handler of an Inbox that rolls back, and then sends a message."""
from drivers import resolved
from idem_inbox import Message

WRITE = "INSERT INTO effect VALUES ('a')"


def test_it_is_retried_and_the_log_names_the_remedy(driver, world, caplog):
    def deliver(*statements):
        async def handler(tx, message):
            for statement in statements:
                await resolved(driver.execute(tx, statement))
            await resolved(inbox.send(tx, message, "out", "body"))

        return driver.run(inbox.process(Message("a", "body"), driver.callback(handler))).verdict

    inbox = driver.inbox(world.consumer)
    assert deliver("ROLLBACK") == "retry"
    for _ in range(4):
        assert deliver("SAVEPOINT own", WRITE, "ROLLBACK TO own", WRITE) == "ack"
    assert world.effects() == ["a"]
    assert [line.levelname for line in caplog.records
            if "use a savepoint" in line.getMessage()] == ["WARNING"]
