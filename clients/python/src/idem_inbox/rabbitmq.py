"""A RabbitMQ consumer around a runner, and a publisher around a relay. Needs pika."""
from collections.abc import Callable, Mapping
from typing import Any, Unpack

from .messages.delivered import Delivered
from .messages.errors import RunnerStopped, UnstorableMessage, UsageError
from .messages.types import Message, Outgoing
from .runner.interface import AnyRunner
from .runtime.event_loop import refuse_proactor_loop
from .sources.amqp_consumer import QueueConsumer
from .sources.amqp_publisher import Publisher
from .sources.broker_connection import broker_parameters
from .sources.gevent_guard import refuse_django_under_gevent
from .sources.hosting import (
    Calls,
    Handler,
    Sender,
    relay_for,
    run_together,
    runners_for,
    until_signal,
)
from .sources.options import (
    Option,
    QueueOptions,
    RabbitConsumerOptions,
    RabbitRelayOptions,
    RelayOptions,
    RunnerOptions,
)

__all__ = ["Handler", "Message", "Outgoing", "RunnerStopped", "UnstorableMessage", "UsageError",
           "consume", "consume_all", "consume_all_async", "consume_async", "relay", "relay_async"]

_Handler = Callable[[Any, Delivered], object] | AnyRunner[Any, Any]


def consume(url: str, queue: str, handler: _Handler,
            **options: Unpack[RabbitConsumerOptions]) -> None:
    """Consumes the queue until SIGTERM or SIGINT, and then stops gracefully and returns.

    It subscribes only once the database accepts claims. The runner's state is waiting_for_broker
    while a queue is not subscribed, or the publisher is disconnected or blocked. The publisher has
    a connection of its own, and cuts a timestamp to whole seconds.

    A header of any integer type can serve as an id or a message key, and stands for its decimal
    digits. AMQP's properties that Properties lacks, such as app_id, are dropped.

    url: percent-encode special characters in the password. Otherwise, a part of it can be mistaken
        for the host, and appear in error messages.
    handler: a function, with or without async, or a runner on any driver.
    exchange: where outgoing messages are published, with the destination as the routing key.
        The default exchange delivers them to the queue of that name.
    mandatory: whether an outgoing message fails if no queue takes it. Otherwise it is dropped.
        A direct reply, to amq.rabbitmq.reply-to, is never mandatory.
    reread: a stream needs it: how many seconds back each subscription begins. A stream does not
        flag redeliveries, so each new message is stored before its handler runs, and a backlog
        moves into the database. A message without an id is parked again each time it is read.

    For a function, this creates a runner on psycopg, with the remaining options and:
    database: a connection string or a pool; by default, libpq's environment variables apply.
    consumer: its name in the inbox; by default the queue's.
    """
    refuse_django_under_gevent(handler)
    until_signal(consume_async(url, queue, handler, **options))


async def consume_async(url: str, queue: str, handler: _Handler, *, exchange: str = "",
                        **options: Unpack[QueueOptions]) -> None:
    """As consume(), for a program with an event loop. Cancel it to stop gracefully."""
    await consume_all_async(url, {queue: handler}, exchange=exchange, **options)


def consume_all(url: str, handlers: Mapping[str, _Handler],
                **options: Unpack[RabbitConsumerOptions]) -> None:
    """As consume(), for several queues. They stop together, also if one cannot start.

    One runner may serve several queues. If runners share a pool, it must suffice for all of them.
    """
    refuse_django_under_gevent(*handlers.values())
    until_signal(consume_all_async(url, handlers, **options))


async def consume_all_async(url: str, handlers: Mapping[str, _Handler], *, exchange: str = "",
                            mandatory: Option = True, reread: float | None = None,
                            **options: Unpack[RunnerOptions]) -> None:
    """As consume_all(), for a program with an event loop. Cancel it to stop gracefully."""
    _check_names(exchange, *handlers)
    if not handlers:
        raise ValueError("there must be at least one queue")
    if reread is not None and not 0 < reread < 1e9:
        raise ValueError("reread must be a positive number of seconds, below 1e9")
    refuse_proactor_loop()
    parameters = broker_parameters(url)
    consumers = [QueueConsumer(parameters, queue, runner, exchange=exchange, mandatory=mandatory,
                               reread=reread)
                 for queue, runner in runners_for(handlers, options).items()]
    await run_together(consumer.run() for consumer in consumers)


def relay(url: str, sender: Sender, **options: Unpack[RabbitRelayOptions]) -> None:
    """Publishes what send() has stored under the sender's name, until SIGTERM or SIGINT.

    sender: that name, or a relay on any driver. Or a runner without a source, such as one for
        webhooks: this starts and stops it, and publishes what its handler sends.
    exchange, mandatory, database: as for consume(). The remaining options are those of Relay.
    """
    refuse_django_under_gevent(sender)
    until_signal(relay_async(url, sender, **options))


async def relay_async(url: str, sender: Sender, *, exchange: str = "", mandatory: Option = True,
                      **options: Unpack[RelayOptions]) -> None:
    """As relay(), for a program with an event loop. Cancel it to stop gracefully."""
    _check_names(exchange)
    refuse_proactor_loop()
    parameters = broker_parameters(url)
    await Publisher(parameters, exchange, mandatory, Calls(relay_for(sender, options))).run_relay()


def _check_names(exchange: str, *queues: str) -> None:
    if not all(0 < len(queue.encode()) <= 255 for queue in queues) or len(exchange.encode()) > 255:
        raise ValueError("queue must have 1 to 255 bytes, and exchange at most 255")
