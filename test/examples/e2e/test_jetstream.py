"""NATS JetStream: what was not acknowledged in time is delivered again, and takes effect once."""
import json

import pytest
from consumer import drain_inbox
from nats_client import Nats
from programs import CONSUMERS
from runner_checks import check_redelivery, check_stop
from waiting import eventually, wait_until
from work import Work, order_body

STREAM = "jetstream"
COUNT = 100


class Stream:
    def __init__(self, server):
        self.server, self._nats = server, Nats()
        self.keep_ids_for(120, "CREATE")

    def keep_ids_for(self, seconds, verb="UPDATE"):
        self._nats.ask(f"$JS.API.STREAM.{verb}.{STREAM}", json.dumps({
            "name": STREAM, "subjects": ["orders"], "retention": "limits", "storage": "file",
            "duplicate_window": int(seconds * 1e9)}).encode())

    def publish(self, order):
        """Returns whether the stream has stored it."""
        answer = self._nats.ask("orders", order_body(order).encode(),
                                f"Nats-Msg-Id: order-{order}\r\n")
        return not answer.get("duplicate", False)

    def state(self):
        return self._nats.ask(f"$JS.API.CONSUMER.INFO.{STREAM}.{STREAM}")

    def redeliveries(self):
        delivered = self.state()["delivered"]
        return delivered["consumer_seq"] - delivered["stream_seq"]

    def set_ack_wait(self, seconds):
        config = self.state()["config"] | {"ack_wait": int(seconds * 1e9)}
        self._nats.ask(f"$JS.API.CONSUMER.DURABLE.CREATE.{STREAM}.{STREAM}",
                       json.dumps({"stream_name": STREAM, "config": config}).encode())

    def drain(self, consumer):
        last = self._nats.ask(f"$JS.API.STREAM.INFO.{STREAM}")["state"]["last_seq"]
        eventually(lambda: self.state()["ack_floor"]["stream_seq"], last)
        drain_inbox([consumer])


@pytest.fixture
def stream(daemons):
    return Stream(daemons.start_nats())


@pytest.fixture
def work(database):
    return Work(STREAM)


@pytest.fixture
def consumer(stream, work, start):
    """It has processed order 0."""
    consumer = start(STREAM, [*CONSUMERS["jetstream"], STREAM])
    stream.publish(0)
    work.await_order(0)
    stream.drain(consumer)
    return consumer


def test_copies_from_beyond_the_streams_window_take_effect_once(stream, work, consumer):
    assert [stream.publish(order) for order in (*range(1, COUNT), 1)] == [True] * 99 + [False]
    stream.keep_ids_for(0.1)
    wait_until(lambda: stream.publish(COUNT - 1), "the stream has forgotten the last id")
    assert all(stream.publish(order) for order in range(COUNT - 1))
    stream.drain(consumer)
    assert work.effects() == (COUNT, COUNT)


def test_ack_wait_is_longer_than_the_handlers_time_limit(stream, consumer):
    assert stream.state()["config"]["ack_wait"] > 60e9


def test_a_redelivery_during_the_work_has_no_effect(stream, work, consumer):
    stream.set_ack_wait(2)
    work.hold()
    stream.publish(1)
    work.await_commit()
    wait_until(stream.redeliveries, "it is delivered again")
    work.release()
    stream.drain(consumer)
    assert work.effects() == (2, 2)


def test_a_redelivery_after_the_commit_has_no_effect(stream, work, consumer):
    stream.set_ack_wait(2)
    work.lose_acknowledgement([consumer], lambda: stream.publish(1))
    assert stream.state()["num_ack_pending"] == 1
    consumer.start()
    stream.drain(consumer)
    assert stream.redeliveries()
    assert work.effects() == (2, 2)


def test_a_redelivered_message_is_stored_before_it_runs(stream, work, consumer):
    stream.set_ack_wait(2)
    check_redelivery(consumer, work, 1, stream.publish)


def test_sigterm_lets_the_handler_finish_and_acknowledge(stream, work, consumer):
    check_stop(consumer, work, 1, stream.publish)
    eventually(lambda: stream.state()["num_ack_pending"], 0)


def test_it_exits_with_an_error_without_its_broker(stream, consumer):
    stream.server.terminate()
    assert consumer.exit_status() == 1
