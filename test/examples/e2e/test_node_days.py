"""The bad days of docs/sql/node.md that depend on a Node.js library's own options and pool."""
# ruff: noqa: F401, F811  (imported fixtures)
import os
import re
import subprocess
from contextlib import ExitStack

import pytest
from daemons import without_prepared_statements
from databases import connect, variables_for
from manual import example
from orm_days import WHOLE
from recipes import compile_driver
from settings import TOP, port
from test_recipes import Consumer, consumer, consumers, for_recipes, message, messages
from waiting import TIMEOUT

PAGE = "docs/sql/node.md"
REFUSE_THE_COMMIT = "sql INSERT INTO refused_at_commit DEFAULT VALUES"

for_the_page = for_recipes(lambda recipe: recipe.source.startswith(PAGE))
for_snippets = for_recipes(
    lambda recipe: recipe.source.startswith(PAGE) and "snippet" in recipe.traits)


def named(*names):
    return for_recipes(lambda recipe: recipe.name in names)


def section(title):
    return (TOP / PAGE).read_text().partition(f"# {title}\n")[2].partition("\n#")[0]


@pytest.fixture
def variant(consumer, recipe, directory):
    """Returns a function that builds another consumer, from other text or with an argument."""
    with ExitStack() as stack:
        def build(*arguments, text=None):
            command = [*recipe.build(directory, text or recipe.text()), "billing", *arguments]
            other = Consumer(command, consumer.database)
            stack.callback(other.stop)
            return other

        yield build


@for_snippets
def test_inner_lines_in_a_loop_go_on_after_a_duplicate(consumer, variant, recipe, messages):
    text, count = re.subn(r"(?ms)(async \(\w+\) => \{\n)(.*?)^\}",
                          r"\1for (const id of ids) {\n\2}\n}", recipe.text())
    assert count == 1
    batch = variant(text=f"const ids = id.split(' ');\n{text}")
    first, duplicate, last = messages
    assert consumer.process(duplicate) == "ok"
    assert batch.ask(f"once {first} {duplicate} {last}") == "inside"
    for each, answer in (first, "inside"), (last, "ok"):
        assert (batch.write(each, "debit"), batch.finish(each)) == ("ok", answer)
    assert [consumer.rows(each) for each in messages] == [WHOLE] * 3


@for_snippets
def test_a_refused_commit_is_not_acknowledged(consumer, message):
    """Sequelize's driver has the option retry."""
    consumer.start(message)
    assert (consumer.ask(REFUSE_THE_COMMIT), consumer.finish(message) != "ok") == ("ok", True)
    consumer.expect_once(message)


@named("sequelize")
def test_a_retry_does_not_hide_a_lost_claim(consumer, message):
    """A second idem_complete() would only say that the transaction is aborted."""
    consumer.start(message)
    assert (consumer.ask("sql ROLLBACK"), consumer.write(message, "credit")) == ("ok", "ok")
    assert (consumer.ask("sql BEGIN"), consumer.ask("return")) == ("ok", "lost")


@named("knex")
def test_within_a_transaction_a_lost_claim_has_two_other_sqlstates(consumer, message):
    for state, statement in ("25P01", "SELECT 1"), ("3B001", "BEGIN"):
        assert state in section("Knex")
        assert consumer.ask("begin") == "inside"
        consumer.start(message)
        assert (consumer.ask("sql ROLLBACK"), consumer.ask(f"sql {statement}")) == ("ok", "ok")
        assert (consumer.ask("return"), f"code: '{state}'" in consumer.report()) == ("lost", True)
        assert consumer.ask("fail") == "error"


@named("sequelize")
def test_after_commit_follows_a_refused_commit(consumer, message):
    assert "`afterCommit`" in section("Sequelize")
    consumer.start(message)
    assert (consumer.ask("hook the hook has run"), consumer.ask(REFUSE_THE_COMMIT)) == ("ok", "ok")
    assert consumer.finish(message) != "ok"
    assert "the hook has run" in consumer.report()


@named("prisma", "prisma8")
def test_prismas_timeout_does_not_end_the_transaction(variant, message):
    hasty = variant("hasty")
    hasty.start(message)
    assert (hasty.ask("sql SELECT pg_sleep(0.5)"), hasty.finish(message)) == ("ok", "ok")
    assert hasty.rows(message) == WHOLE


@named("prisma")
def test_an_extension_with_a_transaction_moves_the_work_out(variant, message):
    assert "client extension that calls `$transaction`" in section("Prisma")
    extended = variant("extended")
    extended.start(message)
    assert (extended.ask("fail"), extended.rows(message)) == ("error", ["debit"])


@for_the_page
def test_a_missing_id_is_refused(consumer, recipe, message):
    """Drizzle would leave the parameter out, and report a syntax error."""
    assert consumer.ask("once missing") == "error"
    assert recipe.name != "drizzle" or re.search("(?i)error: .*message.id", consumer.report())
    consumer.expect_once(message)


@for_the_page
def test_an_outage_behind_a_pooler_leaves_the_pool_whole(
        consumers, recipe, inbox, daemons, messages):
    """The pooler still accepts a client, whose BEGIN then fails. The pool has one connection."""
    earlier, during, _ = messages
    pooled = consumers(recipe, inbox, "billing", port("BOUNCER"))
    name = pooled.database.info.dbname
    daemons.start_pgbouncer(*without_prepared_statements(), user=name)
    with ExitStack() as stack:
        stack.callback(pooled.stop)
        pooler = stack.enter_context(connect(
            host="127.0.0.1", port=port("BOUNCER"), dbname="pgbouncer", user="postgres"))
        pooled.expect_once(earlier)
        pooler.execute(f"PAUSE {name}")
        pooler.execute("SET query_wait_timeout = 1")
        assert pooled.ask(f"once {during}") == "error"
        pooler.execute("SET query_wait_timeout = 0")
        pooler.execute(f"RESUME {name}")
        # One more delivery can fail on the pool's dead connection.
        assert any(pooled.ask(f"once {earlier}") == "ok" for _ in range(2))
        pooled.expect_once(during)


@named("starter-node")
def test_once_can_send_begin_by_itself(variant, recipe, message):
    """That is the page's change for PgDog, which itself is not tested."""
    assert "BEGIN and the claim as two queries" in section("Connections")
    text, count = re.subn(
        r"const \[, (.*)\] = (await tx.query\(\s*`)BEGIN; (.*) as unknown as QueryResult\[\]",
        r"await tx.query('BEGIN'); const \1 = \2\3", recipe.text())
    assert count == 1
    variant(text=text).expect_once(message)


@named("starter-node")
def test_the_clean_up_job_calls_within_a_transaction(consumer, directory, server):
    """A pooler may send a lone SELECT to a replica."""
    source = directory / "job.ts"
    source.write_text(example(PAGE, "maintenance") + """
        import { Pool as Connections } from 'pg';
        void maintainInbox(new Connections());""")
    earlier = server.log.stat().st_size
    subprocess.run(compile_driver("ts", [source], directory), check=True, timeout=TIMEOUT,
                   env=os.environ | variables_for(consumer.database.info.dbname)
                   | {"PGOPTIONS": "-c log_statement=all"})
    statements = re.findall(r"statement: (\w+)", server.log.read_bytes()[earlier:].decode())
    assert re.fullmatch("(BEGIN SELECT COMMIT ?)+", " ".join(statements))
