"""Outgoing messages with an ordering key."""
import random
import threading
from contextlib import suppress

from harness import Mailer, Raise, StepFailed, eventually, expect, finish, scenario, wait_until


def keyed(key):
    return {"properties": {"ordering_key": key}}


class Pipeline:
    """Web requests, two relays, a broker that loses some answers, and a keyed consumer."""

    def __init__(self, world):
        self._world, self._lock, self._chance = world, threading.Lock(), random.Random(7)
        self.arrived = []
        world.sql("SELECT idem_register('web', owner => 'app')")
        world.sql("SELECT idem_set_schedule('web', '1 ms', '1 ms')")
        world.retry_at_once()
        self._consumer = world.start(find_key="key")
        self.web = world.create(consumer="web")
        self.relays = [self.start_relay(), self.start_relay()]

    def start_relay(self):
        return self._world.start(consumer="web", relay=True, publish=self._publish,
                                 publish_timeout=600)

    def request(self, keys, numbers):
        def send_all(tx):
            for number in numbers:
                for key in keys:
                    tx.send(f"{key} {number:02}".encode(), sender="web", **keyed(key))

        self.web.transaction(send_all).wait()

    def _publish(self, outgoing):
        key = outgoing.properties["ordering_key"]
        if key == "refused":
            raise Raise("invalid")
        with self._lock:
            fate = self._chance.random()
            if fate > 0.05:
                self.arrived.append(outgoing.text)
                self._consumer.submit(outgoing.text, headers={"key": key})
        if fate < 0.1:
            raise Raise()

    def expect_in_order(self, keys, numbers):
        """Leases are aged, because those of a killed relay would take their time."""
        def progress():
            if len(set(self.arrived)) < len(keys) * len(numbers):
                self._world.sql("UPDATE idem_outbox SET due_at = now() WHERE id IN (SELECT id"
                                " FROM idem_outbox WHERE taken AND leased_until < now() + '12 s'"
                                " AND parked IS NULL FOR UPDATE SKIP LOCKED)")
            return len(self._world.effects())

        eventually(progress, len(keys) * len(numbers))
        for key in keys:
            expect(self._world.history(key), [f"{key} {number:02}" for number in numbers])


def test_a_key_keeps_its_order_from_a_request_to_a_consumer(world):
    pipeline, keys = Pipeline(world), ["a", "b", "c", "d"]
    pipeline.request(["refused", *keys], range(10))
    wait_until(lambda: len(pipeline.arrived) >= 5)
    pipeline.relays[0].kill()
    pipeline.start_relay()
    pipeline.request(keys, range(10, 20))
    pipeline.expect_in_order(keys, range(20))
    eventually(lambda: world.sql("SELECT ordering_key, state, waiting FROM idem_ordering_keys"),
               [("refused", "parked", 9)])
    expect(world.value("SELECT count(*) FROM idem_attention"), 1)


@scenario(any_edition=True, any_runtime=True)
def test_a_key_keeps_its_order_through_a_failover(world):
    pipeline, keys = Pipeline(world), ["a", "b", "c"]
    standby = world.add_synchronous_standby()
    pipeline.request(keys, range(15))
    wait_until(lambda: len(pipeline.arrived) >= 5)
    world.server.crash()
    world.promote(standby)
    pipeline.web = world.create(consumer="web")
    pipeline.request(keys, range(15, 20))
    pipeline.expect_in_order(keys, range(20))


@scenario(adapters=True)
def test_a_refund_waits_for_its_charge(world):
    def handler(attempt):
        for destination in ("email", "out"):  # A key spans destinations.
            attempt.send(attempt.id.encode(), destination=destination,
                         **keyed(attempt.id.split()[1]))

    world.tighten()
    world.sql("SELECT idem_set_schedule('orders', '1 hour', '1 hour')")
    refusals = {"charge 1": Raise("later", "HTTP 429")}
    mailer = Mailer(refusals)
    runner = world.start(handler, mailer=mailer, publish=True, publish_timeout=600)
    for name in ("charge 1", "refund 1", "charge 2"):
        runner.handle(name).wait()
    eventually(lambda: [(each.text, each.headers, each.properties) for each in runner.published],
               [("charge 2", {}, {"ordering_key": "2"})])
    eventually(lambda: world.sql("SELECT ordering_key, state, waiting FROM idem_ordering_keys"),
               [("1", "retrying", 3)])

    refusals.clear()
    world.operate("SELECT idem_replay('orders')")
    eventually(lambda: world.backlog("unsent"), 0)
    expect([each.text for each in mailer.calls if "1" in each.text],
           ["charge 1", "charge 1", "refund 1"])


@scenario(any_edition=True, any_runtime=True)
def test_only_a_valid_ordering_key_orders(world):
    def handler(attempt):
        for mistake in ("", "x" * 1025, "a\0b"):
            with suppress(StepFailed):
                attempt.send(b"must be refused", **keyed(mistake))
        attempt.send(b"longest", **keyed("é" * 512))
        attempt.send(b"forwarded", attempt.headers, properties=attempt.properties)

    runner = world.start(handler)
    finish([runner.handle("a", headers={"idem-ordering-key": "k"}, properties={"key": "aw=="})])
    expect(world.unsent("ordering_key"), {"longest": "é" * 512, "forwarded": None})
