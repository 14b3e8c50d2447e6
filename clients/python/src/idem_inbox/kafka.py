"""A Kafka consumer around a runner, and a publisher around a relay. Needs confluent-kafka."""
import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Unpack

from .messages.delivered import DeliveredAs
from .runner.interface import AnyRunner
from .sources.gevent_guard import refuse_django_under_gevent
from .sources.hosting import Calls, Sender, finish, relay_for, runners_for, until_signal
from .sources.kafka_consumer import GroupMember
from .sources.kafka_publisher import Publisher
from .sources.kafka_settings import consumer_settings, topic_list
from .sources.options import Option, RelayOptions, RunnerOptions

__all__ = ["consume", "consume_async", "relay", "relay_async"]

# A tombstone has no body.
Handler = Callable[[Any, DeliveredAs[bytes | None]], object] | AnyRunner[Any, Any]


def consume(settings: Mapping[str, Any], topics: str | Iterable[str], handler: Handler, *,
            refuse_old_records: Option = False, **options: Unpack[RunnerOptions]) -> None:
    """Consumes the topics until SIGTERM or SIGINT, and then stops gracefully and returns.

    settings: those of Confluent's consumer and producer, with bootstrap.servers and group.id.
        One that could lose records raises ValueError.
    handler: a function, with or without async, or a runner on any driver. What it sends is
        published to the topic that the destination names.
    refuse_old_records: raise KafkaException, instead of warning, if a partition has no committed
        offset and begins with a record that is older than the inbox's retention.

    For a function, this creates a runner on psycopg, with the options and:
    database: a connection string or a pool; by default, libpq's environment variables apply.
    consumer: its name in the inbox; by default the group's.
    """
    refuse_django_under_gevent(handler)
    until_signal(consume_async(settings, topics, handler, refuse_old_records=refuse_old_records,
                               **options))


async def consume_async(settings: Mapping[str, Any], topics: str | Iterable[str],
                        handler: Handler, *, refuse_old_records: Option = False,
                        **options: Unpack[RunnerOptions]) -> None:
    """As consume(), for a program with an event loop. Cancel it to stop gracefully."""
    consuming, names = consumer_settings(settings), topic_list(topics)
    [runner] = runners_for({consuming["group.id"]: handler}, options).values()
    async with Publisher(settings, runner) as publisher:
        await GroupMember(consuming, names, runner, publisher.note_error, refuse_old_records).run()


def relay(settings: Mapping[str, Any], sender: Sender, **options: Unpack[RelayOptions]) -> None:
    """Publishes what send() has stored under the sender's name, until SIGTERM or SIGINT.

    sender: that name, or a relay on any driver. Or a runner without a source, such as one for
        webhooks: this starts and stops it, and publishes what its handler sends.
    settings, database: as for consume(). The remaining options are those of Relay.
    """
    refuse_django_under_gevent(sender)
    until_signal(relay_async(settings, sender, **options))


async def relay_async(settings: Mapping[str, Any], sender: Sender,
                      **options: Unpack[RelayOptions]) -> None:
    """As relay(), for a program with an event loop. Cancel it to stop gracefully."""
    target = relay_for(sender, options)
    calls = Calls(target)
    async with Publisher(settings, target):
        try:
            await calls.start()
            await asyncio.Event().wait()
        finally:
            await finish(calls.stop())
