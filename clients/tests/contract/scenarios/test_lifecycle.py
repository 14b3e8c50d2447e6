"""Options, starting, stopping and forking."""
from harness import Gate, Mailer, eventually, expect, require, scenario, wait_until


@scenario(any_edition=True)
def test_bad_options_are_refused(world):
    runner = world.launch()
    for options in ({"slots": 0}, {"time_limit": 0}, {"grace": -1}, {"publish_timeout": -1}):
        runner.create(**options).error()
    runner.create(slots=1, time_limit=1, grace=0, publish_timeout=1).wait()


@scenario(any_edition=True, only=["psycopg-pool", "sqlalchemy", "node", "kysely", "dotnet"])
def test_a_small_pool_has_fewer_slots(world):
    runner = world.launch()
    require("connections" in runner.create(pool={"size": 4}, slots=4).error(), "an unclear error")
    runner.create(pool={"size": 4}).wait()
    expect(runner.slots(), 2 if world.runner_name == "dotnet" else 3)


@scenario(edition="extension")
def test_an_old_or_missing_inbox_is_refused(world):
    world.sql("DROP EXTENSION idem_inbox CASCADE")
    require("inbox" in world.create().start().error(), "the error does not help")
    world.sql("CREATE EXTENSION idem_inbox VERSION '1.3'")
    world.sql("SELECT idem_grant('app', 'consumer')")
    require("ALTER EXTENSION" in world.create().start().error(), "the error does not help")


@scenario(edition="extension")
def test_a_citus_worker_is_refused(world):
    # This table stands in for Citus. The coordinator's group is 0.
    world.sql("""SET allow_system_table_mods = on;
                 CREATE TABLE pg_catalog.pg_dist_local_group AS SELECT 0 AS groupid;
                 GRANT SELECT ON pg_dist_local_group TO PUBLIC""")
    world.start()
    world.sql("UPDATE pg_dist_local_group SET groupid = 1")
    require("coordinator" in world.create().start().error(), "the error does not help")


def expect_start_to_wait(world, complaint, remedy):
    runner = world.create()
    starting = runner.start()
    wait_until(lambda: runner.logged(complaint) or starting.ended.is_set())
    require(not starting.ended.is_set(), "start() did not wait")
    world.sql(remedy)
    starting.wait()
    expect((world.sql("TABLE idem_inbox"), world.backlog("received + retrying + parked")), ([], 0))
    runner.handle("a").wait()
    expect(world.effects(), ["a"])


@scenario(quick=True)
def test_start_waits_for_a_missing_grant(world):
    world.sql("REVOKE EXECUTE ON FUNCTION idem_fail FROM app")
    expect_start_to_wait(world, "idem_fail", "SELECT idem_grant('app', 'consumer')")


@scenario(any_edition=True, any_runtime=True)
def test_a_role_without_grants_is_not_taken_for_an_old_inbox(world):
    world.sql('REVOKE ALL ON ALL FUNCTIONS IN SCHEMA "In box" FROM app')
    mailer = Mailer(concurrency=1)
    runner = world.create(lambda attempt: attempt.send(b"receipt", destination="email"),
                          mailer=mailer)
    starting = runner.start()
    wait_until(lambda: runner.logged("idem_grant(") or starting.ended.is_set())
    world.sql("SELECT idem_grant('app', 'consumer')")
    starting.wait()
    runner.handle("a").wait()
    eventually(mailer.called, ["receipt"])


@scenario(any_edition=True)
def test_the_log_gives_the_servers_hint_for_anothers_consumer(world):
    runner = world.start()
    world.sql("SELECT idem_register('orders', owner => 'postgres')")
    runner.handle("a")
    wait_until(lambda: runner.logged("idem_register()"))
    expect(runner.logged("idem_grant()"), [])


def test_start_waits_for_the_right_to_its_consumer(world):
    world.sql("SELECT idem_register('orders', owner => 'postgres')")
    expect_start_to_wait(world, "permission denied for consumer",
                         "SELECT idem_register('orders', owner => 'app')")


@scenario(any_edition=True)
def test_stop_ends_a_start_that_waits(world):
    world.server.crash()
    runner = world.create()
    starting = runner.start()
    wait_until(lambda: runner.logged("waiting for the database"))
    runner.stop().wait()
    expect(starting.outcome(), "stopped")


@scenario(any_edition=True)
def test_stop_lets_handlers_finish_and_starts_no_more(world):
    gate = Gate()
    runner = world.start(gate, slots=2, grace=600)
    runner.receive("letter").wait()
    running = runner.handle("delivery")
    gate.wait_for(2)
    waiting, stopping = runner.handle("waiting"), runner.stop()
    expect(waiting.outcome(), "stopped")
    expect([runner.handle("late").outcome(), runner.receive("late").outcome()], ["stopped"] * 2)
    require(not stopping.ended.is_set(), "stop() did not wait")
    gate.open()
    stopping.wait()
    expect((world.effects(), running.outcome()), (["delivery", "letter"], "returned"))


def stop_hung_handlers(world, letter):
    """Returns whether the letter is due at once, without its try counting as a crash."""
    gate = Gate()
    runner = world.start({letter: gate, "delivery": "CALL hang()"}, grace=0, time_limit=600)
    runner.receive(letter).wait()
    running = runner.handle("delivery")
    gate.wait_for()
    wait_until(lambda: world.backends("wait_event = 'PgSleep'"))
    runner.stop().wait()
    expect(running.outcome(), "stopped")
    eventually(lambda: world.backends("backend_xid IS NOT NULL"), [])
    expect((world.effects(), world.letters()), ([], {}))
    return (letter, True) in world.sql(
        "SELECT message_id::text, was_reported FROM idem_retry_take('orders', 10, '1 hour')")


@scenario(quick=True, adapters=True)
def test_stop_ends_what_outlasts_the_grace_period(world):
    # stop() allows only a few seconds for handing a letter back, which a busy machine can miss.
    require(any(stop_hung_handlers(world, f"letter {n}") for n in range(3)),
            "the letter was not handed back")


@scenario(any_edition=True, only=["python", "psycopg-pool", "sqlalchemy", "django"])
def test_a_forked_child_leaves_its_parents_connections_alone(world):
    gate = Gate()
    runner = world.start({"running": gate}, grace=0, time_limit=600)
    running = runner.handle("running")
    gate.wait_for()
    runner.handle("leaves a spare").wait()
    backends = set(world.backends())
    for method in ("start", "handle", "receive"):
        expect(runner.call("fork", method=method).wait(), "refused")
    expect(runner.call("fork", method="stop").wait(), "returned")
    gate.open()
    running.wait()
    expect(world.effects(), ["leaves a spare", "running"])
    expect((backends - set(world.backends()), runner.warnings()), (set(), []))
