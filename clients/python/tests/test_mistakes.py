"""A mistake in a callback raises UsageError, and is not held against the message."""
import django.db
import psycopg_pool
import pytest
import sqlalchemy.orm

from callbacks import nothing
from drivers import Async, Django, resolved
from idem_inbox import Message, UsageError


@pytest.fixture
def inbox(driver, world):
    return driver.inbox(world.consumer)


def test_a_handler_that_cannot_be_called(driver, inbox):
    for handler in (None, "reserve", lambda _message: None):
        with pytest.raises(UsageError):
            driver.run(inbox.process(Message("a"), handler))
    result = driver.run(inbox.process(Message("a"), lambda _tx, message: len(message.body)))
    assert (result.verdict, type(result.error)) == ("dead", TypeError)


def test_an_effect_that_cannot_be_called_begins_no_attempt(driver, inbox):
    effect = driver.callback(nothing)
    for options in ({"effect": None}, {"was_done": False}, {"on_done": "record"}):
        with pytest.raises(UsageError):
            driver.run(inbox.act(Message("a"), **{"effect": effect} | options))
    assert driver.run(inbox.act(Message("a"), effect)).outcome == "claimed"


def test_the_commit_method(driver, inbox, world):
    async def handler(tx, _message):
        await resolved(driver.execute(tx, "INSERT INTO effect VALUES ('a')"))
        await resolved(django.db.transaction.commit(tx.alias) if isinstance(driver, Django)
                       else tx.commit())

    with pytest.raises(UsageError, match="must not commit"):
        driver.run(inbox.process(Message("a"), driver.callback(handler)))
    assert driver.run(inbox.process(Message("a"), driver.callback(nothing))).outcome == "claimed"
    assert world.effects() == []


@pytest.mark.filterwarnings("ignore:coroutine")
def test_a_callback_of_the_wrong_kind(driver, inbox, world):
    async def send(tx, message):
        await resolved(inbox.send(tx, message, "out", "body"))

    wrong = (lambda *_: None) if isinstance(driver, Async) else nothing
    with pytest.raises(UsageError, match="async"):
        driver.run(inbox.process(Message("a"), wrong))
    with pytest.raises(UsageError, match="async"):
        driver.run(inbox.act(Message("b"), wrong))
    with pytest.raises(UsageError, match="async"):
        driver.run(driver.inbox(world.consumer, publish=wrong).process(
            Message("a"), driver.callback(send)))
    assert world.value("SELECT count(*) FROM idem_unsent_ready('a', $consumer)") == 1


def test_only_a_boolean_says_whether_an_effect_was_done(driver, inbox, world):
    answers = ["no", 1, 0, []]

    async def was_done(_message):
        return answers.pop()

    world.execute("SELECT idem_begin('a', $consumer)")
    while answers:
        world.execute("SELECT idem_extend('a', $consumer, '0', attempt)"
                      " FROM idem_status('a', $consumer)")
        with pytest.raises(UsageError, match="was_done"):
            driver.run(inbox.act(Message("a"), driver.callback(nothing),
                                 was_done=driver.callback(was_done)))


def test_a_database_of_the_wrong_type_is_refused_at_once(driver):
    others = [sqlalchemy.create_engine("sqlite://"), sqlalchemy.orm.Session(), None]
    if not isinstance(driver, Django):
        others.append("dbname=shop")
    if isinstance(driver, Async):
        others += [sqlalchemy.orm.sessionmaker(), psycopg_pool.ConnectionPool(open=False)]
    for database in others:
        with pytest.raises(UsageError, match="this inbox takes"):
            driver.kind(database, "c")


def test_a_message_of_the_wrong_type(driver, inbox):
    with pytest.raises(UsageError, match="Message"):
        driver.run(inbox.process({"id": "a"}, driver.callback(nothing)))
