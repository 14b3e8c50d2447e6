"""The parking of an outgoing message is logged as an error, and only if it has happened."""
from harness import Gate, Mailer, Raise, expect, scenario
from harness.callbacks import Callback
from harness.reach import PLAIN_RUNNERS
from harness.unpolled import AMPLE, create
from harness.world import World


def send_mail(attempt: Callback) -> None:
    """A slot performs a message without an ordering key, and the dispatcher one with a key."""
    properties = {"ordering_key": "key"} if attempt.id == "keyed" else {}
    attempt.send(attempt.id.encode(), destination="email", properties=properties)


@scenario(quick=True, any_runtime=True)
def test_the_end_of_the_schedule_is_logged_as_an_error(world: World) -> None:
    runner = create(world, send_mail, mailer=Mailer(Raise("later")))
    runner.handle("a").wait()
    for time, parked, levels in (("1 hour", None, []), ("6 hours", True, ["error"])):
        world.age(time)
        runner.run_due(AMPLE).wait()
        expect(world.unsent("parked"), {"a": parked})
        expect([level for level, _ in runner.logged("parked")], levels)


@scenario(any_runtime=True)
def test_a_redelivery_that_ends_the_schedule_logs_an_error(world: World) -> None:
    """The schedule is short, because a slot leaves an old message to the dispatcher."""
    world.sql("SELECT idem_set_schedule('orders', '1 s', '1 s', '5 s')")
    runner = create(world, send_mail, mailer=Mailer(Raise("later")))
    for time, parked, levels in (("0", None, []), ("5 s", True, ["error"])):
        world.age(time)
        runner.handle("a").wait()
        expect(world.unsent("parked"), {"a": parked})
        expect([level for level, _ in runner.logged("parked")], levels)


@scenario(only=PLAIN_RUNNERS)
def test_an_own_loop_acknowledges_and_logs_an_error_at_the_end_of_the_schedule(
        world: World) -> None:
    def refuse(_outgoing: Callback) -> None:
        raise Raise()

    loop = world.create(lambda attempt: attempt.send(b"event"), publish=refuse)
    for time, verdict, parked in (("0", "retry", None), ("1 hour", "retry", None),
                                  ("6 hours", "ack", True)):
        world.age(time)
        expect(loop.call("process", id="a", body="", headers={}, redelivered=False).wait(), verdict)
        expect(world.unsent("parked"), {"event": parked})
        expect([level for level, _ in loop.log].count("error"), 1 if parked else 0)


@scenario(any_edition=True, any_runtime=True)
def test_a_message_that_is_deleted_during_its_call_is_not_logged_as_parked(world: World) -> None:
    gate = Gate()

    def refuse(mail: Callback) -> None:
        gate(mail)
        raise Raise("invalid")

    runner = create(world, send_mail, mailer=Mailer(refuse))
    runner.handle("keyed").wait()
    calls = [runner.handle("unkeyed"), runner.run_due(AMPLE)]
    gate.wait_for(2)
    world.sql("SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox))")
    gate.open()
    for call in calls:
        call.wait()
    runner.stop().wait()
    expect(runner.logged("parked"), [])


@scenario(any_edition=True, since="3.1")
def test_the_metrics_tell_a_parked_message_from_one_that_is_tried_again(world: World) -> None:
    mailer = Mailer({"unkeyed": Raise("invalid"), "keyed": Raise("invalid"),
                     "delayed": Raise("later")})
    runner = create(world, send_mail, mailer=mailer)
    for name in ("unkeyed", "keyed", "delayed"):
        runner.handle(name).wait()
    runner.run_due(AMPLE).wait()
    metrics = runner.outbox_metrics()
    expect((metrics["effects"]["email"]["failed"], metrics["parked"]), (3, 2))
