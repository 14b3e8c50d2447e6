"""AMQP 1.0, as RabbitMQ's plugin speaks it."""
import os
from contextlib import closing

import pytest
import rabbit
from databases import register
from programs import CONSUMERS
from proton import Message
from proton.utils import BlockingConnection
from work import Work, order_body

SCHEMA = "inbox"
QUEUE = "amqp1"
ADDRESS = "/amq/queue/" + QUEUE
COUNT = 100


@pytest.fixture
def work(database):
    register(ADDRESS)
    return Work(ADDRESS)


@pytest.fixture(autouse=True)
def consumer(work, channel, start):
    channel.queue_declare(QUEUE)
    return start(QUEUE, [*CONSUMERS["amqp1"], ADDRESS])


@pytest.fixture
def publish(channel):
    return lambda order: rabbit.publish(channel, QUEUE, f"order-{order}", order_body(order))


def test_copies_take_effect_once(work, publish):
    for order in (*range(1, COUNT), *range(1, COUNT + 1)):
        publish(order)
    work.await_order(COUNT)
    assert work.effects() == (COUNT, COUNT)


def test_a_message_that_was_not_settled_comes_again_as_a_duplicate(consumer, work, publish):
    work.lose_acknowledgement([consumer], lambda: publish(1))
    consumer.start()
    publish(2)
    work.await_order(2)
    assert (work.duplicates(), work.effects()) == (1, (2, 2))


def test_a_body_may_be_text(work):
    with closing(BlockingConnection(os.environ["AMQP1_URL"])) as connection:
        connection.create_sender(ADDRESS).send(Message(id="text", body=order_body(1)))
    work.await_order(1)
