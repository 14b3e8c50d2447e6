"""A request's context variables, such as its tenant, never reach another request's message."""
from harness import Gate, Mailer, Raise, eventually, expect, finish, scenario, wait_until


def in_loops(world, context):
    """The loops of Python's threads and of .NET have no caller's context."""
    return context if world.runner_name in ("asyncio", "node") else None


def contexts(runner, mailer):
    return ({(each.id, each.try_number): each.context for each in runner.tries},
            {each.text: each.context for each in [*mailer.calls, *runner.published]})


def send_keyed(attempt):
    for kind in ("email", "event"):
        attempt.send(f"{kind} of {attempt.id}".encode(), destination=kind,
                     properties={"ordering_key": attempt.id})


def fail_once(attempt):
    if attempt.try_number == 1:
        raise Raise("later", after=0)


@scenario(any_edition=True)
def test_due_work_does_not_have_the_context_of_its_call(world):
    mailer = Mailer(lease=600)
    runner = world.create({"retried": fail_once, "a": send_keyed, "b": send_keyed}, mailer=mailer,
                          publish=True, polling=False, time_limit=100, publish_timeout=100)
    runner.handle("retried", context="acme").wait()
    for name in ("a", "b"):
        runner.receive(name, context="globex").wait()
        expect(runner.run_due(600, context=f"call for {name}").wait(), True)
    expect(contexts(runner, mailer),
           ({("retried", 1): "acme", ("retried", 2): None, ("a", 1): None, ("b", 1): None},
            dict.fromkeys(["email of a", "event of a", "email of b", "event of b"])))


@scenario(any_edition=True)
def test_the_loops_have_the_context_of_start_although_a_request_is_faster(world):
    mailer = Mailer(lease=600)
    runner = world.create(send_keyed, mailer=mailer, publish=True)
    if world.runner_name == "node":  # Only there can a request come before start().
        runner.handle("early", context="acme").wait()
        eventually(lambda: world.backlog("unsent"), 0)
        for calls in (runner.tries, runner.published, mailer.calls):
            calls.clear()
    world.sql("ALTER ROLE app NOLOGIN")
    runner.start(wait=False, context="start").wait()
    if world.runner_name == "asyncio":  # until the start pauses for a second between attempts
        wait_until(lambda: world.server.log.read_text().count("not permitted to log in") >= 7)
    world.sql("ALTER ROLE app LOGIN")
    wait_until(lambda: runner.receive("a", context="acme").outcome() == "returned")
    start = in_loops(world, "start")
    eventually(lambda: contexts(runner, mailer),
               ({("a", 1): start}, {"email of a": start, "event of a": start}))


@scenario(any_edition=True)
def test_a_message_that_waits_for_a_slot_or_a_key_keeps_its_context(world):
    def handler(attempt):
        gate(attempt)
        for kind in ("email", "event"):
            attempt.send(f"{kind} of {attempt.id}".encode(), destination=kind)

    gate, mailer = Gate(), Mailer(lease=600)
    runner = world.start(handler, mailer=mailer, publish=True, slots=2, time_limit=600,
                         publish_timeout=600)
    keys = {"a": "key", "b": None, "behind a": "key", "c": None, "d": None}
    calls = [runner.handle(name, key=key, context=name) for name, key in keys.items()]
    gate.wait_for(2)
    runner.catch_up()
    gate.open()
    finish(calls)
    expect(contexts(runner, mailer),
           ({(name, 1): name for name in keys},
            {f"{kind} of {name}": name for name in keys for kind in ("email", "event")}))
