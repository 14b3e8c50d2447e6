"""A message's properties, and the notes in which every language stores them."""
import json
from contextlib import suppress

from harness import Raise, StepFailed, eventually, expect, finish, scenario

SETTABLE = {"exchange": "", "type": "Bezahlt é", "content_type": "text/plain",
            "correlation_id": "c-1", "reply_to": "replies", "timestamp": 1_700_000_000_123,
            "key": "AP8="}
INCOMING = SETTABLE | {"routing_key": "order.paid", "topic": "orders", "partition": 0,
                       "offset": 2 ** 40, "repeated_headers": {"hop": ["one", "two"]}}
OWN = {"hop": "two"}
FORGED = dict.fromkeys(["$idem_properties", "$idem_key", "$idem_no_id", "$idem_send"], "forged")
MALFORMED = ["text", 7, None, [1], {"unknown": 1}, {"type": {"a": 1}}, {"timestamp": "noon"},
             {"timestamp": 10 ** 30}, {"partition": "first"}, {"key": {"$idem_bytes": 7}},
             {"repeated_headers": 7}, {"idempotency_key": []}]


def as_note(properties):
    return properties | {"key": {"$idem_bytes": properties["key"]}}


@scenario(any_edition=True, any_runtime=True)
def test_every_try_gets_the_same_properties(world):
    def fail_once(attempt):
        if attempt.try_number == 1:
            raise Raise()

    # .NET's driver cannot read half of a surrogate pair from JSON.
    odd = "a\0b" if world.runner_name in ("dotnet", "efcore") else "a\0b\ud800"
    runner = world.start(fail_once)
    finish([runner.handle("new", headers=OWN | FORGED, properties=INCOMING),
            runner.handle("redelivered", headers=OWN, properties=INCOMING, redelivered=True),
            runner.receive("plain", headers=OWN | FORGED),
            runner.handle("odd", headers=OWN, properties={"type": odd, "reply_to": "kept"})])
    names = ["new", "odd", "plain", "redelivered"]
    eventually(world.letters, dict.fromkeys(names, "retrying"))
    stored, whole = world.letters("headers"), OWN | {"$idem_properties": as_note(INCOMING)}
    expect([stored["new"], stored["redelivered"], stored["plain"]], [whole, whole, OWN])

    world.operate("SELECT idem_replay('orders')")
    eventually(world.effects, names)
    for attempt in runner.tries:
        expect((attempt.headers, attempt.message_key), (OWN, None))
        if attempt.id == "odd":
            expect(attempt.properties["reply_to"], "kept")
        else:
            expect(attempt.properties, {} if attempt.id == "plain" else INCOMING)


@scenario(any_edition=True, any_runtime=True)
def test_malformed_notes_are_ignored(world):
    for number, note in enumerate(MALFORMED):
        headers = json.dumps(OWN | dict.fromkeys(FORGED, note))
        world.sql("SELECT idem_receive(%s::int, 'orders', '', %s)", number, headers)
        world.sql(f"SELECT idem_claim('sender {number}', 'orders');"
                  f"SELECT idem_send('out', '', '{headers}'), idem_finish()")
    world.age("1 hour")
    runner = world.start(publish=True)
    eventually(lambda: (len(world.effects()), len(runner.published)), (len(MALFORMED),) * 2)
    for message in runner.tries + runner.published:
        expect((message.headers, message.properties), (OWN, {}))


@scenario(any_edition=True)
def test_an_outgoing_message_keeps_its_properties(world):
    offered = []

    def handler(attempt):
        for mistake in ({"routing_key": "other"}, {"topic": "other"}, {"partition": 0},
                        {"offset": 0}):
            with suppress(StepFailed):
                attempt.send(b"must be refused", properties=mistake)
        attempt.send(b"whole", OWN | FORGED, properties=SETTABLE)
        attempt.send(b"plain", OWN | FORGED, properties={})

    def fail_once(outgoing):
        offered.append((outgoing.text, outgoing.headers, outgoing.properties))
        if len(offered) == 1:
            raise Raise()

    world.start(handler, publish=fail_once, publish_timeout=600).handle("a").wait()
    expect(world.unsent("headers"),
           {"whole": OWN | {"$idem_send": as_note(SETTABLE)}, "plain": OWN})
    world.age("2 hours")
    eventually(lambda: offered, [("whole", OWN, SETTABLE)] * 2 + [("plain", OWN, {})])
