"""Runs message_table.py against every consumer of a broker that CONSUMERS lists.

test_round_trips.py and test_idempotency_key.py run it against the examples without a broker.
"""
from contextlib import ExitStack, closing

import pytest
import transports
from databases import register
from message_table import DEAD, DURING_OUTAGE, MESSAGES, PROCESSED, build, make_work_fail
from programs import CONSUMERS, cases, chosen
from waiting import becomes_true, eventually, wait_until

SCHEMA = "inbox"
TRANSPORTS = {
    "python": transports.RabbitMqWithRunner,
    "batch": transports.RabbitMqWithPackage,
    "mail": transports.Mail,
    "node": transports.RabbitMqWithRunner,
    "csharp": transports.RabbitMqWithRunner,
    "java": transports.RabbitMqWithRunner,
    "spring": transports.RabbitMqWithRunner,
    "go": transports.RabbitMqWithRunner,
    "ruby": transports.RabbitMqWithRunner,
    "php": transports.RabbitMqWithRunner,
    "dotnet": transports.RabbitMq,
    "amqp1": transports.Amqp1,
    "redis": transports.Redis,
    "jetstream": transports.JetStream,
    "mqtt": transports.Mqtt,
    "kafka": transports.Kafka,
    "kafka-positions": transports.KafkaPositions,
}
# What follows the consumer's name on the command line.
OPTIONS = {"redis": ["reader"], "kafka-positions": ["--positions", "id", "--attempts", "3"]}
# Consumer.cs neither exits nor logs its retries, which test_dotnet.py covers. A mail fills no disk.
WITHOUT_OUTAGE = ("dotnet", "mail")


@pytest.fixture
def open_transport(database, daemons):
    def open_for(name):
        transport = stack.enter_context(closing(TRANSPORTS[name]("bad-" + name, daemons)))
        register(transport.consumer)
        return transport

    make_work_fail(database)
    with ExitStack() as stack:
        yield open_for


def send(transport, messages):
    """Returns those that the transport can carry."""
    sent = [message.with_id_in_body() if transport.id_in_body else message
            for message in messages if transport.carries(message)]
    for message in sent:
        transport.send(message)
    return sent


def fates(transport, messages):
    dead = transport.dead_letters()
    return {message.name: [PROCESSED] * transport.effects(message)
            + [DEAD] * dead.count(message.body) for message in messages}


def check_fates(transport, consumer, messages):
    """Waits for the right fate, because a message is listed as parked during its last try."""
    expected = {message.name: [transport.expected(message)] for message in messages}
    becomes_true(lambda: not consumer.is_running or fates(transport, messages) == expected)
    assert fates(transport, messages) == expected
    assert consumer.is_running


def hurry(transport, give_up_after):
    """Shortens a runner's schedule from hours to what a test can wait for."""
    if transport.has_runner:
        transport.database.execute("SELECT idem_set_schedule(%s, '50 ms', '50 ms', %s)",
                                   [transport.consumer, give_up_after])


def check_outage(transport, consumer):
    def retries():
        if transport.has_runner:
            return transport.database.value(
                "SELECT count(*) FROM idem_attention WHERE state = 'retrying'")
        return consumer.log.read_bytes().count(b": retry (")

    hurry(transport, "6 hours")
    before = retries()
    messages = send(transport, [DURING_OUTAGE])
    wait_until(lambda: retries() > before, "the message is retried")
    assert consumer.is_running
    assert fates(transport, messages) == {DURING_OUTAGE.name: []}

    transport.database.execute("DROP TRIGGER disk_full ON reservation")
    check_fates(transport, consumer, messages)


@pytest.mark.parametrize("name", cases({name: CONSUMERS[name] for name in chosen(TRANSPORTS)}))
def test_each_message_is_processed_once_or_kept_whole(name, database, open_transport, start):
    transport = open_transport(name)
    hurry(transport, "500 ms")
    consumer = start(transport.name, [*CONSUMERS[name], transport.consumer, *OPTIONS.get(name, [])])

    # The first message goes alone: later ones reuse its id, and must not overtake it.
    first = send(transport, MESSAGES[:1])
    check_fates(transport, consumer, first)
    check_fates(transport, consumer, first + send(transport, MESSAGES[1:]))
    eventually(lambda: database.rows(
        "SELECT * FROM idem_inbox WHERE consumer = %s"
        " AND state NOT IN ('completed', 'stored', 'abandoned')",
        transport.consumer), [])

    if name not in WITHOUT_OUTAGE:
        check_outage(transport, consumer)


@pytest.mark.parametrize("name", chosen(["batch"]))
def test_failing_work_takes_only_its_own_message_out_of_a_batch(name, database, open_transport,
                                                                start):
    titles = {3: "always-fails", 7: "fails-once", 11: "always-fails"}
    messages = [build(order, f"order {order}", DEAD if order in (3, 11) else PROCESSED,
                      {"data": {"title": titles.get(order, "Dune")}}) for order in range(20)]
    database.execute("ALTER TABLE reservation ADD xact xid8 DEFAULT pg_current_xact_id()")
    transport = open_transport(name)
    send(transport, [*messages, messages[7]])
    check_fates(transport, start(transport.name, [*CONSUMERS[name], transport.name]), messages)
    assert database.value("SELECT count(DISTINCT xact) < count(*) FROM reservation")
