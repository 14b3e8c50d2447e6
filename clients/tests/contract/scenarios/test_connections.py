"""Outages, failovers, and connections that are silent, stale or read-only."""
import time

from harness import (
    SHORT_LIMIT, Gate, Raise, eventually, expect, expect_to_wait, finish, require, scenario,
    wait_until,
)


def names(prefix, count):
    return sorted(f"{prefix} {n}" for n in range(count))


def start_with_spares(world, **options):
    """Returns an idle runner that has had ten connections in use at once."""
    gate, burst = Gate(), names("burst", 10)
    world.retry_at_once()
    runner = world.start(dict.fromkeys(burst, gate), **options)
    calls = [runner.handle(name) for name in burst]
    gate.wait_for(10)
    gate.open()
    finish(calls)
    eventually(world.effects, burst)
    world.sql("DELETE FROM effect")
    return runner


def expect_abandoned_sessions_to_end(world, slots):
    """Idle sessions are not counted, because psycopg_pool keeps the size that it has grown to.

    A session ignores a cancel request until it has read its COMMIT. On a busy machine, the time
    limit can fall just before that, and the session then stays until the standby is back.
    """
    committing = set()

    def find_commits():
        committing.update(world.backends("wait_event = 'SyncRep'"))
        return committing

    wait_until(find_commits, "a commit waits for the standby")
    eventually(lambda: committing.intersection(world.backends()) - world.network.cancelled_pids(),
               set())
    wait_until(lambda: find_commits() - set(world.backends()), "a waiting session ends")
    wait_until(lambda: len(world.backends("state <> 'idle'")) <= slots + 1,
               "no more sessions are busy than the slots allow")


@scenario(adapters=True, any_edition=True)
def test_deliveries_wait_while_the_database_is_away(world):
    world.retry_at_once()
    runner = world.start(time_limit=SHORT_LIMIT)
    world.server.crash()
    calls = [runner.handle("new"), runner.handle("redelivered", redelivered=True)]
    runner.receive("webhook").error()
    wait_until(lambda: runner.logged("waiting for the database"))
    time.sleep(SHORT_LIMIT)
    expect_to_wait(calls)
    world.server.start()
    finish(calls)
    eventually(world.effects, ["new", "redelivered"])


@scenario(quick=True)
def test_deliveries_wait_while_the_claim_is_refused(world):
    runner = world.start()
    world.sql("SELECT idem_register('orders', owner => 'postgres')")
    calls = [runner.handle("new"), runner.handle("redelivered", redelivered=True)]
    wait_until(lambda: world.server.log.read_text().count("ERROR:  permission denied") >= 6)
    wait_until(lambda: runner.logged("permission denied"))
    expect_to_wait(calls)
    world.sql("SELECT idem_register('orders', owner => 'app')")
    finish(calls)
    eventually(world.effects, ["new", "redelivered"])
    expect([attempt.try_number for attempt in runner.tries], [1, 1])


@scenario(quick=True, adapters=True)
def test_nothing_is_acknowledged_while_the_standby_is_away(world):
    slots = 6
    world.retry_at_once()
    standby = world.add_synchronous_standby()
    runner = world.start({"new": lambda attempt: attempt.send(), "fails": "CALL fail('22000')"},
                         publish=True, time_limit=SHORT_LIMIT, slots=slots)
    standby.crash()

    # Another replica has committed these on the primary alone, and then died.
    world.sql("""SELECT idem_claim('copy', 'orders'); INSERT INTO effect VALUES ('copy');
                 SELECT idem_finish();
                 SELECT idem_receive('known', 'orders', 'body', after => '1 hour')""")
    calls = [runner.handle("new"), runner.handle("fails"), runner.handle("copy"),
             runner.handle("copy", redelivered=True),
             runner.handle("redelivered", redelivered=True)]
    # A webhook's sender repeats it, and each repeat finds what the one before has left.
    for _ in range(5):
        for webhook in [runner.receive("webhook"), runner.receive("known")]:
            webhook.error()
        expect_to_wait(calls)
    expect(runner.published, [])
    # A commit that times out still takes effect on the primary, so repeating one could count tries.
    expect(world.sql("SELECT message_id::text, failures FROM idem_letter WHERE failures > 2"), [])
    expect_abandoned_sessions_to_end(world, slots)

    standby.start()
    finish(calls)
    wait_until(lambda: runner.receive("webhook").outcome() == "returned")
    world.server.crash()
    world.promote(standby)
    eventually(world.effects, ["copy", "new", "redelivered", "webhook"])
    eventually(world.letters, {"fails": "parked"})


@scenario(adapters=True)
def test_a_switchover_moves_the_runner_to_the_new_primary(world):
    standby = world.add_synchronous_standby()
    runner = start_with_spares(world)
    # The old primary stays up, and so do the connections to it.
    world.server.configure("default_transaction_read_only", "on")
    world.promote(standby)
    world.sql("DELETE FROM effect")
    webhooks, deliveries = names("webhook", 5), names("delivery", 20)
    finish([*map(runner.receive, webhooks), *map(runner.handle, deliveries)])
    eventually(world.effects, deliveries + webhooks)
    expect({attempt.try_number for attempt in runner.tries}, {1})
    require(runner.logged("read-only"), "the switchover was not logged")


@scenario(adapters=True, any_edition=True)
def test_a_handler_that_makes_itself_read_only_just_fails(world):
    def handler(attempt):
        attempt.sql("SET TRANSACTION READ ONLY")
        attempt.sql("INSERT INTO effect VALUES ('refused')")

    runner = world.start({"a": handler})
    runner.handle("a").wait()
    runner.handle("healthy").wait()
    expect((world.letters(), world.effects()), ({"a": "retrying"}, ["healthy"]))


@scenario(adapters=True, any_edition=True)
def test_silent_spares_are_not_tried_one_by_one(world):
    limit = 2 * SHORT_LIMIT
    runner = start_with_spares(world, time_limit=limit)
    silent = world.network.silence_sessions()
    runner.handle("first").wait()
    finish(map(runner.handle, names("later", 10)))
    world.sql("SELECT idem_receive('letter', 'orders', '')")
    eventually(world.effects, ["first", *names("later", 10), "letter"])
    wait_until(runner.warnings)
    # The first delivery and the runner's loops may each have met one.
    waits = sum(link.seconds_ignored() > 0.8 * limit for link in silent)
    require(waits <= 4, f"the runner waited out its time limit on {waits} connections")
    eventually(lambda: [link for link in silent if link.ignored_at and link.is_session], [])


@scenario(adapters=True, any_edition=True)
def test_a_connection_falls_silent_within_a_try(world):
    def fall_silent(attempt):
        world.link_of(attempt).is_silent = True
        del handlers[attempt.id]
        if attempt.id == "query":
            attempt.sql("SELECT 1")
        elif attempt.id == "rollback":
            raise Raise()

    moments = ["commit", "query", "rollback"]
    handlers = dict.fromkeys(moments, fall_silent)
    world.retry_at_once()
    runner = world.start(handlers, time_limit=SHORT_LIMIT, slots=3, pool={"size": 5})
    finish(map(runner.handle, moments))
    eventually(world.effects, moments)
    eventually(lambda: [link for link in world.network.sessions() if link.is_silent], [])


@scenario(adapters=True, any_edition=True)
def test_a_silent_server_blocks_neither_the_process_nor_stop(world):
    runner = world.start(time_limit=SHORT_LIMIT, grace=0)
    world.network.is_silent = True  # This also holds for requests to cancel a query.
    world.network.silence_sessions()
    delivery = runner.handle("a")
    for _ in range(2):  # By the second, the runner has to connect.
        runner.receive("webhook").error()
    wait_until(runner.warnings)
    runner.stop().wait()
    expect(delivery.outcome(), "stopped")


@scenario(adapters=True, any_edition=True)
def test_connecting_to_a_silent_server_has_a_time_limit(world):
    world.retry_at_once()
    world.network.is_silent = True
    runner = world.create(time_limit=SHORT_LIMIT, slots=1)
    starting = runner.start()
    wait_until(lambda: runner.logged("waiting for the database"))
    world.network.is_silent = False  # The connections that were made until now stay silent.
    starting.wait()
    runner.handle("a").wait()
    eventually(world.effects, ["a"])


@scenario(adapters=True, any_edition=True)
def test_stale_spares_do_not_refuse_webhooks(world):
    runner = start_with_spares(world)
    # As after a load balancer's idle timeout, the runner finds out only when it uses them.
    for link in world.network.sessions():
        link.is_stale = True
    finish(map(runner.receive, names("webhook", 10)))
    eventually(world.effects, names("webhook", 10))


@scenario(quick=True, adapters=True, any_edition=True)
def test_closed_spares_do_not_refuse_webhooks(world):
    runner = start_with_spares(world)
    for link in world.network.sessions():
        link.cut()
    finish(map(runner.receive, names("webhook", 10)))
    eventually(world.effects, names("webhook", 10))


@scenario(adapters=True, any_edition=True)
def test_a_runner_holds_one_connection_more_than_it_has_slots(world):
    gate, slots = Gate(), 4
    runner = world.start(gate, slots=slots, publish=True, time_limit=600)
    calls = [runner.handle(name) for name in names("new", 2 * slots)]
    gate.wait_for(slots)
    copy = runner.handle(runner.tries[0].id, redelivered=True)
    calls += [runner.handle(name, redelivered=True) for name in names("redelivered", 10)]

    # Storing and sweeping go on while all handlers hang.
    finish(map(runner.receive, names("webhook", 10)))
    world.sql("""SELECT idem_claim('old', 'orders'); SELECT idem_send('out', 'left over');
                 SELECT idem_finish();
                 UPDATE idem_outbox SET stored_at = now() - interval '1 hour',
                                        due_at = due_at - interval '1 hour'""")
    wait_until(lambda: runner.published)
    expect_to_wait([copy])  # for a handler's transaction
    gate.open()
    finish([*calls, copy])
    eventually(lambda: len(world.effects()), 2 * slots + 20)
    eventually(world.letters, {})
    peak = world.network.most_sessions()
    require(peak <= slots + 1, f"{slots} slots held {peak} connections")


@scenario(adapters=True, any_edition=True)
def test_every_handler_can_call_receive(world):
    gate = Gate()

    def handler(attempt):
        gate(attempt)
        runner.receive(f"from {attempt.id}").wait()

    runner = world.start({"a": handler, "b": handler}, slots=2, time_limit=600)
    calls = [runner.handle("a"), runner.handle("b")]
    gate.wait_for(2)
    gate.open()
    finish(calls)
    eventually(world.effects, ["a", "b", "from a", "from b"])


def test_a_redelivery_that_waits_for_a_lock_holds_up_no_other(world):
    runner, other = world.start(time_limit=600), world.server.connect()
    other.execute("BEGIN; SELECT idem_claim('held', 'orders')")
    held = runner.handle("held", redelivered=True)
    wait_until(lambda: world.backends("wait_event_type = 'Lock'"))
    finish([runner.receive("webhook"), runner.handle("redelivered", redelivered=True)])
    eventually(world.effects, ["redelivered", "webhook"])
    other.execute("ROLLBACK")
    held.wait()
    eventually(world.effects, ["held", "redelivered", "webhook"])


@scenario(any_edition=True, only=["node", "kysely", "drizzle", "prisma", "dotnet", "efcore"])
def test_a_try_that_the_pool_timed_out_is_never_committed(world):
    def outlast_the_timeout(attempt):
        if attempt.try_number == 1:
            attempt.sql(f"SELECT 1 FROM pg_sleep({attempt.id})")

    # The longer queries also outlast the timeout of the ROLLBACK that is queued behind them.
    seconds = ["1.5", "2.2", "2.6", "3.2", "3.6", "4.4"]
    world.retry_at_once()
    runner = world.start(outlast_the_timeout, pool={"query_timeout": 1}, time_limit=10)
    finish(map(runner.handle, seconds))
    eventually(world.letters, {})
    eventually(lambda: world.backends("backend_xid IS NOT NULL"), [])
    expect(world.effects(), seconds)


@scenario(edition="portable")
def test_a_role_that_cannot_wait_for_the_standby_is_warned(world):
    for function in world.column("""SELECT oid::regprocedure::text FROM pg_proc
                                    WHERE proname = 'pg_logical_emit_message'"""):
        world.sql(f"REVOKE EXECUTE ON FUNCTION {function} FROM PUBLIC")
    world.add_synchronous_standby()
    runner = world.start()
    for _ in range(2):
        runner.handle("twice").wait()
    expect(len(runner.logged("cannot wait for the standby")), 1)
