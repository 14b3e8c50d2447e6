"""MQTT with QoS 1: a session that outlives its consumer delivers again what was unacknowledged."""
import pytest
from paho.mqtt.client import Client
from programs import CONSUMERS
from runner_checks import check_redelivery, check_stop
from settings import port
from waiting import wait_until
from work import Work, order_body

TOPIC = "mqtt"
COUNT = 100


class Broker:
    def __init__(self, log):
        self._log, self.client = log, Client()
        self.client.connect("127.0.0.1", port("MQTT"))
        self.client.loop_start()

    def publish(self, order):
        body = order_body(order, source="/orders", id=str(order))
        self.client.publish(TOPIC, body, qos=1).wait_for_publish(20)

    def await_session(self, work, order):
        """Publishes this order until it arrives. The next one follows its copies."""
        wait_until(lambda: self.publish(order) or work.done(order), "the consumer has a session")
        self.publish(order + 1)
        work.await_order(order + 1)

    def redeliveries(self):
        """Counts the messages that it has sent with the DUP flag."""
        return self._log.read_bytes().count(f"Sending PUBLISH to {TOPIC} (d1,".encode())


@pytest.fixture
def broker(daemons):
    daemons.start_mosquitto()
    broker = Broker(daemons.directory / "mosquitto.log")
    yield broker
    broker.client.disconnect()


@pytest.fixture
def work(database):
    return Work(TOPIC)


@pytest.fixture(autouse=True)
def consumer(broker, work, start):
    """It has processed orders 1 and 2."""
    consumer = start(TOPIC, [*CONSUMERS["mqtt"], TOPIC])
    broker.await_session(work, 1)
    return consumer


def test_copies_take_effect_once(broker, work):
    for order in (*range(1, COUNT), *range(1, COUNT + 1)):
        broker.publish(order)
    work.await_order(COUNT)
    assert work.effects() == (COUNT, COUNT)


def test_a_redelivery_after_the_commit_has_no_effect(broker, work, consumer):
    work.lose_acknowledgement([consumer], lambda: broker.publish(3))
    broker.publish(4)
    consumer.start()
    work.await_order(4)
    assert (broker.redeliveries(), work.effects()) == (1, (4, 4))


def test_it_subscribes_again_if_the_broker_has_forgotten_its_session(broker, work):
    thief = Client(TOPIC)
    thief.connect("127.0.0.1", port("MQTT"))
    wait_until(lambda: thief.loop() or thief.is_connected(), "the session is taken over")
    thief.disconnect()
    broker.await_session(work, 3)
    assert work.effects() == (4, 4)


def test_a_redelivered_message_is_stored_before_it_runs(broker, work, consumer):
    check_redelivery(consumer, work, 3, broker.publish)


def test_sigterm_lets_the_handler_finish_and_acknowledge(broker, work, consumer):
    check_stop(consumer, work, 3, broker.publish)
    consumer.start()
    broker.publish(4)
    work.await_order(4)
    assert broker.redeliveries() == 0
