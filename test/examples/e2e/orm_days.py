"""The table of bad days that test_recipes.py takes each ORM's code through.

A day is a consumer's program, built from the steps below. Its work writes a debit and a credit.
"""
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from databases import connect
from waiting import eventually

WHOLE = ["credit", "debit"]
BAD_DELIVERIES = 2

# A plain table behind the same two calls, to compare with.
PLAIN_TABLE = """
    CREATE SCHEMA inbox;
    CREATE TABLE inbox.processed (id text, consumer text, PRIMARY KEY (id, consumer));
    CREATE FUNCTION inbox.idem_claim(text, text) RETURNS text LANGUAGE sql AS $$
        WITH new AS (INSERT INTO inbox.processed VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING 1)
        SELECT CASE WHEN EXISTS (TABLE new) THEN 'claimed' ELSE 'duplicate' END $$;
    CREATE FUNCTION inbox.idem_complete(text, text) RETURNS bool RETURN true"""


class Failure(Exception):
    """Its argument is the driver's answer."""


@dataclass
class Delivery:
    consumer: Any  # test_recipes.Consumer
    message: str
    is_bad: bool


Step = Callable[[Delivery], None]


def check(answer: str) -> None:
    if answer != "ok":
        raise Failure(answer)


def command(text: str) -> Step:
    return lambda delivery: check(delivery.consumer.ask(text))


def write(side: str, suffix: str = "") -> Step:
    return lambda delivery: check(delivery.consumer.write(delivery.message + suffix, side))


def steps(*all_steps: Step) -> Step:
    def run(delivery: Delivery) -> None:
        for step in all_steps:
            step(delivery)
    return run


def mistake(*body: Step) -> Step:
    return lambda delivery: steps(*body)(delivery) if delivery.is_bad else None


def noting(failures: list[Failure], step: Step) -> Step:
    def run(delivery: Delivery) -> None:
        try:
            step(delivery)
        except Failure as failure:
            failures.append(failure)
    return run


def caught(step: Step) -> Step:
    """The caller catches the step's error and commits, but does not acknowledge that message."""
    def run(delivery: Delivery) -> None:
        failures: list[Failure] = []
        begin(noting(failures, step))(delivery)
        if failures:
            raise failures[0]
    return run


def swallow(*body: Step) -> Step:
    def run(delivery: Delivery) -> None:
        with suppress(Failure):
            steps(*body)(delivery)
    return run


def finish_block(delivery: Delivery, answer: str, body: Step) -> None:
    """Runs the body if the driver has entered the block. A failure propagates."""
    if answer == "inside":
        try:
            body(delivery)
        except Failure as failure:
            answer = delivery.consumer.ask("fail")
            answer = "lost" if failure.args == ("lost",) else answer
        else:
            answer = delivery.consumer.ask("return")
    check(answer)


def block(opening: Callable[[str], str], *body: Step) -> Step:
    """The opening command depends on the message's id."""
    return lambda delivery: finish_block(
        delivery, delivery.consumer.ask(opening(delivery.message)), steps(*body))


def once(*work: Step) -> Step:
    return block(lambda message: f"once {message}", *work)


def begin(*body: Step) -> Step:
    return block(lambda _: "begin", *body)


def midway(*body: Step) -> Step:
    """The work makes a mistake between its two writes, and goes on."""
    return once(debit, mistake(*body), credit)


def fail(_: Delivery) -> None:
    raise Failure("error")


def kill(delivery: Delivery) -> None:
    delivery.consumer.break_connection()


def work_as_a_copy(session: Any, message: str) -> None:
    if session.value("SELECT inbox.idem_claim(%s::text, 'billing')", message) == "claimed":
        session.execute("INSERT INTO entry SELECT %s, unnest(%s::text[])", [message, WHOLE])
        session.execute("SELECT inbox.idem_complete(%s::text, 'billing')", [message])


def copy_commits(delivery: Delivery) -> None:
    with delivery.consumer.database.transaction():
        work_as_a_copy(delivery.consumer.database, delivery.message)


def wait_for_copy(ending: str) -> Step:
    def run(delivery: Delivery) -> None:
        database = delivery.consumer.database
        with ThreadPoolExecutor() as threads, connect(dbname=database.info.dbname) as copy:
            copy.execute("BEGIN")
            work_as_a_copy(copy, delivery.message)
            answer = threads.submit(delivery.consumer.ask, f"once {delivery.message}")
            eventually(lambda: database.value(
                "SELECT count(*) FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))",
                copy.info.backend_pid), 1)
            copy.execute(ending)
        finish_block(delivery, answer.result(), steps(debit, credit))
    return run


def neighbor(suffix: str) -> Step:
    """Another message, which is healthy."""
    return block(lambda message: f"once {message}{suffix}", write("debit", suffix),
                 write("credit", suffix))


def mixed_batch(delivery: Delivery) -> None:
    """One transaction has a duplicate, a message whose error the caller catches, and a new one.

    If it commits, the caller acknowledges the first and the last, so their work must be whole.
    """
    failures: list[Failure] = []
    earlier = neighbor("-earlier")
    steps(earlier, begin(earlier, noting(failures, midway(fail)), other))(delivery)
    for suffix in "-earlier", "-other":
        assert delivery.consumer.rows(delivery.message + suffix) == WHOLE, suffix
    if failures:
        assert delivery.consumer.rows(delivery.message) == []
        raise failures[0]


debit, credit = write("debit"), write("credit")
healthy = once(debit, credit)
other = neighbor("-other")
sql_error, commit, rollback = (
    command(f"sql {text}") for text in ("SELECT 1 / 0", "COMMIT", "ROLLBACK"))
begin_again = steps(rollback, command("sql BEGIN"))
lose_to_savepoint = steps(command("sql SAVEPOINT s"), midway(command("sql ROLLBACK TO s")))


@dataclass(frozen=True)
class Day:
    """If a day can acknowledge wrong work, then `silent` says how, and `sentence` warns of it."""

    name: str
    program: Step
    needs: str = ""  # a command that not every driver has
    silent: str = ""
    sentence: str = ""
    noticed_by: tuple[str, ...] = ()


DAYS = [
    Day("a redelivery", steps(healthy, healthy)),
    Day("a concurrent copy commits", wait_for_copy("COMMIT")),
    Day("a concurrent copy rolls back", wait_for_copy("ROLLBACK")),
    Day("the work fails", midway(fail)),
    Day("the work's savepoint fails",
        midway(swallow(block(lambda _: "savepoint", debit, sql_error))), needs="savepoint"),
    Day("the work swallows a SQL error", once(debit, swallow(mistake(sql_error), credit))),
    Day("the connection is killed", midway(kill)),
    Day("the work swallows that outage", once(debit, mistake(kill), swallow(credit))),
    Day("the second of two messages fails", begin(other, midway(fail)), needs="begin"),
    Day("the caller catches the work's error", caught(midway(fail)), needs="begin"),
    Day("a batch has a duplicate and a caught failure", mixed_batch, needs="begin"),
    Day("COMMIT, and a failure", midway(commit, fail)),
    Day("COMMIT, whose error is swallowed", midway(swallow(commit))),
    Day("the ORM's commit", midway(command("commit")), needs="commit"),
    Day("ROLLBACK, and a return", once(debit, credit, mistake(rollback))),
    Day("ROLLBACK, and a write", midway(rollback)),
    Day("ROLLBACK and BEGIN", midway(begin_again)),
    Day("the same, while a copy commits", midway(begin_again, copy_commits)),
    Day("the ORM's rollback, and a return", once(debit, credit, mistake(command("rollback"))),
        needs="rollback"),
    Day("the ORM's rollback, and a write", midway(command("rollback")), needs="rollback"),
    Day("the claim's savepoint rolls back", begin(lose_to_savepoint), needs="begin"),
    Day("the same, after another claim", begin(other, lose_to_savepoint), needs="begin"),
    Day("the same, after a duplicate", steps(other, begin(other, lose_to_savepoint)),
        needs="begin"),
    Day("an inner claim follows the loss", midway(begin_again, other), needs="begin"),
    Day("an inner claim completes, and the caller catches the outer failure",
        caught(midway(other, fail)), needs="begin"),
    Day("a SQL error is swallowed after the completion",
        begin(healthy, mistake(swallow(sql_error))), needs="begin",
        silent="lost", sentence="a SQL error after the completion, COMMIT rolls back",
        noticed_by=("kysely", "prisma8", "spring")),
    Day("a write precedes the claim", steps(*[begin(debit, once(credit))] * 2), needs="begin",
        silent="doubled", sentence="before the claim"),
    Day("a UUID comes in both cases",
        steps(healthy, block(lambda message: f"once {message.upper()}", debit, credit)),
        silent="doubled", sentence="cast them to `uuid`"),
    Day("a parser has rounded two ids to one",
        steps(block(lambda _: "once rounded"), block(lambda _: "once rounded", debit, credit)),
        needs="snippet", silent="lost", sentence="rounds large ones|may have been rounded"),
]


def live_through(day: Day, consumer: Any) -> str:
    """Delivers a message until it is acknowledged, or its claim is lost, as the pages' rules say.

    Returns "safe" if the work is then whole, or the message is set aside and no write was repeated.
    """
    message = str(uuid.uuid4())
    # After an outage, one more delivery can fail on the pool's dead connection.
    for number in range(BAD_DELIVERIES + 2):
        try:
            day.program(Delivery(consumer, message, is_bad=number < BAD_DELIVERIES))
        except Failure as failure:
            if failure.args != ("lost",):
                continue
            rows = consumer.rows(message)
            return "safe" if len(rows) == len(set(rows)) else "repeated"
        rows = consumer.rows(message)
        if consumer.rows(f"{message}-other") not in ([], WHOLE):
            return "the other message is damaged"
        if rows == WHOLE:
            return "safe"
        return "doubled" if len(rows) > 2 else "half" if rows else "lost"
    return "never acknowledged"
