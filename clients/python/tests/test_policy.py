"""Dead letters, side effects and sending beyond the shared scenarios, on every driver."""
import pytest

from callbacks import answering, nothing, raising
from drivers import resolved
from idem_inbox import InvalidMessage, Message, Position, RetryLater

ALL_BYTES = bytes(range(256)) + b"\\000"


def test_a_dead_letter_keeps_every_byte(call, world):
    error = ValueError("\0\udcff\u2603")
    result = call("process", Message("a", ALL_BYTES), raising(error))
    assert (result.verdict, result.error) == ("dead", error)
    assert world.execute("SELECT message_id::text, error, decode(payload #>> '{}', 'escape')"
                         " FROM idem_attention WHERE consumer = $consumer").fetchall() == [
        ("a", r"ValueError: \x00\udcff\u2603", ALL_BYTES)]


def test_unusable_ids_get_substitutes(call, world):
    ids = ["x" * 2000, "\ud800", True, 1.5, None, None]
    results = call("process_batch", [Message(each, "body") for each in ids], nothing)
    assert [result.verdict for result in results] == ["dead"] * 6
    assert world.dead() == ["body"] * 6


def test_an_integer_subclass_is_the_same_id(call):
    ulong = type("ulong", (int,), {"__repr__": lambda _: "ulong(7)"})
    results = call("process_batch", [Message("7"), Message(ulong(7))], nothing)
    assert [result.outcome for result in results] == ["claimed", "duplicate"]


def test_json_fingerprints(call, world):
    bodies = ['{"a": 1, "b": 2}', '{"b":2,"a":1}', '{"a": 2}', "{", '"\\u0000"', b'"\xff"']
    results = [call("process", Message("a", body), nothing, inbox={"fingerprint": "json"})
               for body in bodies]
    assert [result.outcome for result in results] == [
        "claimed", "duplicate", "mismatch", "mismatch", "mismatch", "mismatch"]
    assert len(world.dead()) == 4  # none has replaced another


def test_a_batch_and_a_single_message_have_the_same_fingerprint(call):
    bodies = [ALL_BYTES, "\ufeff\u2603", b"", None]
    for number, body in enumerate(bodies):
        call("process", Message(number, body), nothing)
    batch = [*(Message(number, body) for number, body in enumerate(bodies)),
             Message(0, ALL_BYTES[1:]), Message(1, b"")]
    assert [result.outcome for result in call("process_batch", batch, nothing)] == [
        *["duplicate"] * 4, "mismatch", "mismatch"]


def test_without_fingerprints_or_bodies(call):
    for options, last in (({"fingerprint": "none"}, "y"), ({}, None)):
        batch = [Message(str(last), "x"), Message(str(last), last)]
        results = call("process_batch", batch, nothing, inbox=options)
        assert [result.outcome for result in results] == ["claimed", "duplicate"]


def test_a_dead_letter_left_to_the_broker_can_be_replayed(call, world):
    result = call("process", Message("a"), raising(InvalidMessage()), inbox={"store_dead": False})
    assert (result.verdict, world.dead()) == ("dead", [])
    assert call("process", Message("a"), nothing).outcome == "claimed"


def test_retry_later_holds_back_only_what_depends_on_it(call):
    async def handler(_tx, message):
        if message.body:
            raise RetryLater

    batch = [Message("a"), Message("b", "later"), Message("c"), Position("s", 0, None),
             Position("s", 1, 0, "later"), Position("s", 2, 1), Position("t", 2 ** 62, -1)]
    assert [result.verdict for result in call("process_batch", batch, handler)] == [
        "ack", "retry", "ack", "ack", "retry", "retry", "ack"]
    assert [call("position", stream) for stream in "stu"] == [0, 2 ** 62, None]


def test_a_missing_inbox_is_no_failure_of_the_message(call):
    result = call("process", Message("a"), nothing, inbox={"schema": "missing", "attempts": 1})
    assert result.verdict == "retry" and "missing" in str(result.error)


def test_the_lease_is_renewed(call, driver, world):
    async def effect(_message):
        ends = set()
        for _ in range(6000):
            ends.add(world.value("SELECT lease_until FROM idem_status('a', $consumer)"))
            if len(ends) == 3:
                return
            await resolved(driver.sleep(0.01))
        raise TimeoutError

    assert call("act", Message("a"), effect, lease=0.06).outcome == "claimed"


def test_a_side_effect_that_did_not_happen(call, world):
    assert call("act", Message("a", "x"), raising(RetryLater())).verdict == "retry"
    assert call("act", Message("a", "x"), raising(InvalidMessage())).verdict == "dead"
    assert call("act", Message("a", "x"), nothing).outcome == "duplicate"
    assert world.dead() == ["x"]


def test_a_side_effect_is_dead_only_if_known_to_have_failed(call, world):
    def verdict(was_done):
        result = call("act", Message("a", "x"), raising(OSError()), was_done=was_done)
        if result.verdict == "retry":
            world.execute("SELECT idem_extend('a', $consumer, '0', attempt)"
                          " FROM idem_status('a', $consumer)")
        return result.verdict

    answers = [answering(False), answering(False), answering(None), raising(RetryLater()),
               answering(False)]
    assert [verdict(answer) for answer in answers] == ["retry"] * 4 + ["dead"]
    assert world.dead() == ["x"]


def test_on_done_commits_with_the_completion(call, driver, world):
    sender, published = driver.inbox(world.consumer), []

    async def on_done(tx, message):
        await resolved(sender.send(tx, message, "out", ALL_BYTES, {"trace": "é"}))

    async def roll_back(tx, _message):
        await resolved(driver.execute(tx, "ROLLBACK"))

    async def publish(outgoing):
        published.append((outgoing.destination, outgoing.body, outgoing.headers))

    assert call("act", Message("a"), nothing, on_done=roll_back).verdict == "retry"
    world.execute("SELECT idem_extend('a', $consumer, '0')")
    assert call("act", Message("a"), raising(OSError()), was_done=answering(True), on_done=on_done,
                inbox={"publish": publish}).outcome == "claimed"
    assert published == [("out", ALL_BYTES, {"trace": "é"})]


def test_the_sweeper_passes_a_failing_message_and_keeps_the_order(call, driver, world):
    sender, published, refused = driver.inbox(world.consumer), [], [b"a1"]

    async def handler(tx, message):
        for number in "12":
            await resolved(sender.send(tx, message, "out", message.id + number))

    async def publish(outgoing):
        if outgoing.body in refused:
            raise ConnectionError
        published.append(outgoing.body)

    call("process_batch", [Message("a"), Message("b")], handler)
    assert call("sweep", 3600, inbox={"publish": publish}) == 0
    with pytest.raises(ConnectionError):
        call("sweep", 0, inbox={"publish": publish})
    refused.clear()
    world.execute("SELECT idem_age('11 min')")
    assert call("sweep", 0, inbox={"publish": publish}) == 2
    assert published == [b"b1", b"b2", b"a1", b"a2"]


def test_no_body_differs_from_an_empty_one(call, driver, world):
    sender, published = driver.inbox(world.consumer), []

    async def handler(tx, message):
        await resolved(sender.send(tx, message, "out", message.body))

    async def publish(outgoing):
        published.append(outgoing.body)

    call("process_batch", [Message("a"), Message("b", "")], handler, inbox={"publish": publish})
    assert published == [None, b""]
