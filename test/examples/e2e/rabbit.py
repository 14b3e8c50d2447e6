"""The RabbitMQ that ./run has started."""
import os
import subprocess

import pika
from settings import EXAMPLES


def open_channel():
    """Publishing on it returns once the message is in its queues."""
    parameters = pika.URLParameters(os.environ["AMQP_URL"] + "?heartbeat=0")
    channel = pika.BlockingConnection(parameters).channel()
    channel.confirm_delivery()
    return channel


def publish(channel, queue, message_id, body, **properties):
    channel.basic_publish("", queue, body,
                          pika.BasicProperties(message_id=message_id, **properties))


def publish_orders(exchange, count, *queues):
    """Declares the queues, and returns the number of orders. The other messages are copies."""
    subprocess.run([EXAMPLES / "publish.py", exchange, str(count), *queues], check=True)
    return count * 4 // 5


def take_all(channel, queue):
    """Empties the queue. Yields each message's properties and body."""
    while (delivery := channel.basic_get(queue, auto_ack=True))[0]:
        yield delivery[1:]


def queues():
    """Returns how many messages each has, including those that are not yet acknowledged."""
    # Tests poll this, and rabbitmqctl would keep a core busy with starting Erlang.
    program = """lists:foreach(
        fun([{name, {resource, _, _, Name}}, {messages, N}]) -> io:format("~s ~b~n", [Name, N]) end,
        rabbit_amqqueue:info_all(<<"/">>, [name, messages])).\n"""
    *lines, result = subprocess.check_output(
        ["erl_call", "-address", "127.0.0.1:" + os.environ["RABBITMQ_DIST_PORT"], "-R", "-e",
         "-fetch_stdout"], input=program, text=True).splitlines()
    if result != "{ok, ok}":
        raise RuntimeError(f"could not list the queues: {result}")
    return {name: int(count) for name, count in map(str.split, lines)}


def rabbitmqctl(*arguments):
    subprocess.run(["/usr/lib/rabbitmq/bin/rabbitmqctl", "-q", *arguments], check=True)
