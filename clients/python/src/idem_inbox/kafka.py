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
            refuse_old_records: Option = True, **options: Unpack[RunnerOptions]) -> None:
    """Consumes the topics until SIGTERM or SIGINT, and then stops gracefully and returns.

    settings: those of Confluent's consumer and producer, with bootstrap.servers and group.id.
        One that could lose records raises ValueError. For OAUTHBEARER with your own tokens, set
        oauth_cb. Both eager and cooperative-sticky assignment work.
    handler: a function, with or without async, or a runner on any driver. What it sends is
        published to the topic that the destination names.
    refuse_old_records: raise KafkaException if a partition has no committed offset and begins
        with a record that is older than the inbox's retention. False only warns. A consumer that
        is younger than the retention is exempt, if its role may read idem_consumer.

    For a function, this creates a runner on psycopg, with the options and:
    database: a connection string or a pool; by default, libpq's environment variables apply.
    consumer: its name in the inbox; by default the group's. Each handler needs its own, so a
        stored message from any other topic is parked.

    A message's headers have the last value of each of the record's headers: text if it is UTF-8
    without NUL, and otherwise bytes or None. properties.repeated_headers has all values of those
    that occur more than once. The properties type, content_type, correlation_id and reply_to are
    the headers type (or else ce_type), content-type, correlation_id and reply_to. A record whose
    header message_id is null, empty or not text is parked, and holds back no other.

    The message key is the topic, a slash and the record key, or their digest if they are binary or
    too long. Have find_key return the topic and the partition to keep a whole partition in order,
    or None if order does not matter.

    An outgoing message's properties become the same headers, and the record's key and timestamp.
    A header that is not text, bytes or None is written as JSON. A message that is too large or
    invalid, or has an invalid topic name, is parked without the rest of its batch. After any other
    failure it is tried again.

    The runner's state is waiting_for_broker while the cluster is unavailable or refuses commits.
    The status names a missing or forbidden topic in its detail, and stays ready while another topic
    is readable. A fatal error of the client is raised. The consumer reads ahead by a bounded
    amount, and librdkafka's queue takes up to queued.max.messages.kbytes more.
    """
    refuse_django_under_gevent(handler)
    until_signal(consume_async(settings, topics, handler, refuse_old_records=refuse_old_records,
                               **options))


async def consume_async(settings: Mapping[str, Any], topics: str | Iterable[str],
                        handler: Handler, *, refuse_old_records: Option = True,
                        **options: Unpack[RunnerOptions]) -> None:
    """As consume(), for a program with an event loop. Cancel it to stop gracefully."""
    consuming, names = consumer_settings(settings), topic_list(topics)
    [runner] = runners_for({consuming["group.id"]: handler}, options).values()
    AnyRunner.add_source_topics(runner, names)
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
