"""Publishing what handlers send."""
from harness import Gate, Raise, eventually, expect, finish, scenario, wait_until


def send_id(attempt):
    attempt.send(attempt.id.encode())


def bodies(runner):
    return sorted(outgoing.body for outgoing in runner.published)


@scenario(quick=True, adapters=True)
def test_only_a_try_that_commits_publishes(world):
    sent = {}

    def handler(attempt):
        sent[attempt.id] = attempt.send(attempt.id.encode(), {"try": str(attempt.try_number)})
        if attempt.id == "retried" and attempt.try_number == 1:
            raise Raise()
        attempt.sql("SET LOCAL ROLE tenant")
        attempt.sql("SET LOCAL search_path = nowhere")

    def publish(outgoing):
        expect(world.effects().count(outgoing.body.decode()), 1)

    world.retry_at_once()
    runner = world.start(handler, publish=publish, publish_timeout=600)
    runner.handle("new").wait()
    expect((bodies(runner), world.backlog("unsent")), ([b"new"], 0))
    runner.handle("retried").wait()
    eventually(lambda: bodies(runner), [b"new", b"retried"])
    expect([(each.id, each.destination, each.headers) for each in runner.published],
           [(sent["new"], "out", {"try": "1"}), (sent["retried"], "out", {"try": "2"})])
    eventually(lambda: world.backlog("unsent"), 0)


@scenario(quick=True)
def test_a_duplicate_publishes_what_is_still_unsent(world):
    runner = world.start(publish=True)
    for name in ("copy", "redelivery"):
        # This is what a process leaves if it dies between its commit and its publish.
        world.sql(f"SELECT idem_claim('{name}', 'orders'); SELECT idem_send('out', '{name}');"
                  " SELECT idem_finish()")
    runner.handle("copy").wait()
    expect(bodies(runner), [b"copy"])
    runner.handle("redelivery", redelivered=True).wait()
    runner.handle("copy").wait()
    expect((bodies(runner), runner.tried()), ([b"copy", b"redelivery"], []))


@scenario(quick=True, any_edition=True, since="3.1")
def test_racing_copies_publish_each_message_once(world):
    handling, publishing = Gate(), Gate()

    def handler(attempt):
        attempt.send(b"first")
        attempt.send(b"second")
        handling(attempt)

    runner = world.start(handler, publish=publishing, publish_timeout=600)
    copies = [runner.handle("a") for _ in range(4)]
    eventually(lambda: len(world.backends("wait_event = 'transactionid'")), 3)
    handling.open()
    publishing.wait_for()
    # The copy that has committed may be waiting for a duplicate that was quicker.
    wait_until(lambda: sum(copy.ended.is_set() for copy in copies) >= 2)
    finish([runner.handle("a"), runner.handle("a", redelivered=True)])
    publishing.open()
    finish(copies)
    expect((bodies(runner), world.backlog("unsent")), ([b"first", b"second"], 0))


@scenario(quick=True, any_edition=True, since="3.1")
def test_a_duplicate_leaves_a_failed_message_to_the_dispatcher(world):
    """The retry could fall due while the duplicate is publishing, and then run beside it."""
    def publish(_outgoing):
        calls.append(len(calls) + 1)
        if calls == [1]:
            raise Raise()

    calls = []
    world.sql("SELECT idem_set_schedule('orders', '1 hour', '1 hour')")
    runner = world.start(send_id, publish=publish, publish_timeout=600)
    runner.handle("a").wait()
    runner.handle("a").wait()
    expect((calls, world.backlog("unsent")), ([1], 1))
    world.age("2 hours")
    eventually(lambda: world.backlog("unsent"), 0)
    expect(calls, [1, 2])


@scenario(quick=True)
def test_a_publish_that_fails_or_hangs_is_left_to_the_sweeper(world):
    def publish(outgoing):
        if outgoing.body == b"hangs":
            Gate()(outgoing)
        raise Raise(text="the broker is away")

    sender = world.start(send_id, publish=publish, publish_timeout=1, slots=1, grace=0)
    finish(map(sender.handle, ["hangs", "fails"]))
    expect((world.effects(), world.backlog("unsent"), world.letters()), (["fails", "hangs"], 2, {}))
    wait_until(sender.warnings)
    ids = world.column("SELECT id::text FROM idem_outbox")
    sender.kill()

    world.skip_time("2 hours")
    sweeper = world.start(publish=True)
    eventually(lambda: world.backlog("unsent"), 0)
    expect(sorted(outgoing.id for outgoing in sweeper.published), ids)


@scenario(adapters=True)
def test_a_commit_whose_answer_is_lost_counts_once_and_publishes(world):
    def handler(attempt):
        send_id(attempt)
        world.link_of(attempt).loses_commit = True

    runner = world.start(handler, publish=True)
    runner.handle("a").wait()
    expect([link.has_lost_commit for link in world.network.links if link.loses_commit], [True])
    expect((world.effects(), world.letters(), bodies(runner)), (["a"], {}, [b"a"]))
