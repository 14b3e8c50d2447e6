"""An effect or a publisher that returns a failure has failed, as if it had raised it."""
from harness import Mailer, Return, eventually, expect, finish, scenario
from harness.callbacks import Callback, obey
from harness.unpolled import create
from harness.world import World

RUNNERS = ["python", "asyncio", "node"]

# What each call returns, and a part of the error that is then stored.
FAILURES = {
    "exception": (Return(error="mailbox is full"), "mailbox is full"),
    "400": (Return({"status": 400}), "returned the status 400"),
    "500": (Return({"statusCode": 500}), "returned the status 500"),
    "503": (Return({"status_code": 503}), "returned the status 503"),
    "declined": (Return({"data": None, "error": "declined"}), "returned an error: declined"),
}
RECEIPTS = {
    "nothing": Return(),
    "text": Return("queued"),
    "number": Return(4711),
    "399": Return({"status": 399}),
    "receipt": Return({"id": 7, "status": "queued", "error": None}),
    "no errors": Return({"error": []}),
}
ANSWERS = {name: answer for name, (answer, _) in FAILURES.items()} | RECEIPTS


def expect_only_failures_to_be_kept(world: World) -> None:
    expect({name: name in FAILURES and FAILURES[name][1] in error
            for name, error in world.unsent("error").items()}, dict.fromkeys(FAILURES, True))


@scenario(only=RUNNERS, quick=True, any_edition=True)
def test_a_returned_failure_leaves_the_effects_outcome_unknown(world: World) -> None:
    def handler(attempt: Callback) -> None:
        attempt.send(attempt.id.encode(), destination="email")

    mailer = Mailer(ANSWERS, lease=600)
    runner = create(world, handler, mailer=mailer)
    finish(map(runner.handle, ANSWERS))
    expect_only_failures_to_be_kept(world)
    expect(world.value("SELECT count(*) FROM idem_inbox WHERE message_id::text ~ '^effect:'"
                       " AND state = 'completed'"), len(RECEIPTS))
    expect(mailer.called(), sorted(ANSWERS))


@scenario(only=RUNNERS, any_edition=True)
def test_a_returned_failure_is_published_again(world: World) -> None:
    answers = dict(ANSWERS)
    runner = world.start(lambda attempt: attempt.send(attempt.id.encode()),
                         publish=lambda outgoing: obey(answers, outgoing.text, outgoing))
    finish(map(runner.handle, ANSWERS))
    expect_only_failures_to_be_kept(world)
    answers.clear()
    world.age("2 hours")
    eventually(lambda: world.unsent("error"), {})
    expect(sorted(outgoing.text for outgoing in runner.published), sorted(FAILURES))
