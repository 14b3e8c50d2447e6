"""A broker that refuses, blocks or is away."""
import re
import subprocess
from contextlib import contextmanager
from itertools import product

import pika
import pytest
from manual import example
from queues import Queue, broker, channel, column, database, enqueue, first_arrivals, rabbitmqctl
from services import LANGUAGES, PORT
from waiting import TIMEOUT, eventually, wait_until


@contextmanager
def memory_alarm():
    rabbitmqctl("set_vm_memory_high_watermark", "0.00001")
    try:
        yield
    finally:
        rabbitmqctl("set_vm_memory_high_watermark", "0.6")


def test_the_guide_for_dotnet_declares_the_queue_of_its_event():
    subprocess.run(example("docs/packages/dotnet.md", "queue"), shell=True, check=True)

    def is_declared():  # the import ends after the command
        try:
            return broker.channel().queue_declare("stock.reserved", passive=True)
        except pika.exceptions.ChannelClosedByBroker:
            return False

    wait_until(is_declared)


def test_a_refused_message_has_the_reason_and_delays_no_other(language, publisher, start):
    queue, out = Queue(), Queue()
    bad = {"large": {"size": 200_000}, "large headers": {"padding": 200_000},
           "long exchange": {"exchange": "x" * 256}, "typo": {"exchange": "evnts"},
           "unroutable": {"to": "nowhere"}}
    for name, job in bad.items():
        for n in range(10):
            queue.put(f"before {name} {n}", {"to": out.name})
        queue.put(name, {"to": out.name} | job)
    start(language, queue.name, publisher=publisher)

    eventually(lambda: queue.unsent("error IS NOT NULL"), dict.fromkeys(bad, True))
    assert {name for name, is_parked in queue.unsent("parked").items() if is_parked} == {
        "large", "large headers", "long exchange"}
    errors = queue.unsent("error")
    assert "max size" in errors["large"]
    assert "evnts" in errors["typo"]
    assert "no exchange" in queue.unsent("cause")["typo"]
    assert "mandatory" in errors["unroutable"].lower()
    assert len(set(out.drain())) == 50


def test_only_the_guilty_messages_of_a_backlog_use_a_try(language, publisher, start):
    """It is more than a socket takes at once, and has more exchanges than channel_max allows."""
    def add(exchange="amq.topic", destination=None, size=40_000, **headers):
        return enqueue(out, "x" * size, None, destination or f"{out.name}.placed",
                       {"$idem_send": {"exchange": exchange}, **headers})

    out, full = Queue(), Queue({"x-max-length": 0, "x-overflow": "reject-publish"})
    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", out.name)
    good, is_parked = set(), {}
    for n in range(15):
        channel.exchange_declare(f"{out.name}.{n}", "fanout")
        channel.queue_bind(out.name, f"{out.name}.{n}")
    with database.transaction():
        for n in range(15):
            good |= {add(f"{out.name}.{n}"), *(add() for _ in range(20))}
            if n % 5 == 0:
                is_parked |= {add(size=200_000): True, add(**{"n" * 70_000: 1}): True,
                              add("evnts"): False, add(destination="nowhere"): False,
                              add(destination=f"{full.name}.placed"): False}
    relay = start(language, out.name, relay=True, publisher=publisher)

    eventually(lambda: out.unsent("ARRAY[failures, (parked IS TRUE)::int]"),
               {name: [1, int(parked)] for name, parked in is_parked.items()})
    assert set(out.drain()) == good
    assert "waiting for the broker" not in relay.log().lower()


@pytest.mark.parametrize("language", [each for each in LANGUAGES if each == "dotnet"])
def test_a_late_frame_of_the_client_is_no_outage(language, start, proxy):
    """RabbitMQ.Client can write to a channel that the broker has closed, as imitated here."""
    out, network = Queue(), proxy(("127.0.0.1", PORT))
    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", out.name)
    relay = start(language, out.name, relay=True, port=network.port, query="?heartbeat=0")
    eventually(relay.state, "ready")
    [link] = network.silence_sessions()
    with database.transaction():
        ids = {enqueue(out, destination=f"{out.name}.placed") for _ in range(10)}
    wait_until(lambda: link.ignored_at)
    link.is_silent = False
    link.send_to_server(pika.frame.Method(11, pika.spec.Basic.Ack()).marshal())

    eventually(lambda: out.unsent("true"), {})
    assert set(out.drain()) == ids
    assert "waiting for the broker" not in relay.log()


def test_a_return_and_a_refusal_find_their_messages(language, publisher, start):
    out, full = Queue(), Queue({"x-max-length": 0, "x-overflow": "reject-publish"})
    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", out.name)
    with database.transaction():
        ids = [enqueue(out, destination=f"{name}.placed")
               for name in [out.name, "nowhere", out.name, full.name] * 50]
    start(language, out.name, relay=True, publisher=publisher)

    # A try is counted when it begins, and its error is stored later.
    eventually(lambda: out.unsent("ARRAY[failures, (error IS NOT NULL)::int]"),
               {name: [1, 1] for name in ids[1::2]})
    errors = out.unsent("error")
    assert {name for name in errors if "mandatory" in errors[name].lower()} == set(ids[1::4])
    assert sorted(out.drain()) == sorted(ids[::2])


def test_a_backlog_for_a_distant_broker_does_not_wait_in_line(language, publisher, start, proxy):
    out, network = Queue(), proxy(("127.0.0.1", PORT))
    network.latency = 0.2
    with database.transaction():
        ids = [enqueue(out, key=str(n), destination=f"{out.name}.placed") for n in range(200)]
    start(language, out.name, relay=True, port=network.port, publisher=publisher)

    eventually(lambda: out.unsent("true"), {})
    assert sorted(out.drain()) == sorted(ids)
    assert sum(link.round_trips for link in network.links) < len(ids) / 2


def test_a_memory_alarm_is_reported_and_does_not_stop_consuming(start):
    """All languages at once, since the alarm is the whole broker's."""
    queues, out = [Queue() for _ in LANGUAGES], Queue()
    for queue in queues:
        for n in range(30):
            queue.put(str(n), {"to": out.name})
    with memory_alarm():
        services = [start(language, queue.name)
                    for language, queue in zip(LANGUAGES, queues, strict=True)]
        eventually(lambda: [list(queue.unsent("failures").values()) for queue in queues],
                   [[0] * 30] * len(queues))
        eventually(lambda: {service.state() for service in services}, {"waiting_for_broker"})
        wait_until(lambda: all("low on memory" in service.log() for service in services))

    eventually(lambda: {service.state() for service in services}, {"ready"})
    eventually(lambda: any(queue.unsent("true") for queue in queues), False)
    assert out.length() >= 30 * len(queues)


def test_a_relay_publishes_and_notices_an_outage_while_idle(language, start, proxy):
    out, network = Queue(), proxy(("127.0.0.1", PORT))
    relay = start(language, out.name, relay=True, port=network.port)

    def passes(body):
        eventually(relay.state, "ready")
        with database.transaction():
            column("SELECT idem_claim(%s::text, %s)", body, out.name)
            column("SELECT idem_send_text(%s, %s)", f"{out.name}.placed", body)
            column("SELECT idem_complete(%s::text, %s)", body, out.name)
        assert out.take()[2].decode() == body
        eventually(lambda: out.unsent("true"), {})

    passes("before")
    with network.outage():
        eventually(relay.state, "waiting_for_broker")
    passes("after")
    relay.stop()


def test_an_outage_costs_a_relay_no_try(language, start, proxy):
    out, network = Queue(), proxy(("127.0.0.1", PORT))
    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", out.name)
    relay = start(language, out.name, relay=True, port=network.port)
    eventually(relay.state, "ready")
    network.silence_sessions()
    for n in range(30):
        enqueue(out, str(n), str(n % 10), f"{out.name}.placed")
    eventually(lambda: sum(out.unsent("taken IS TRUE").values()), 10)

    with network.outage():
        eventually(lambda: set(out.unsent("coalesce(failures, 0)").values()), {0})
    eventually(lambda: out.unsent("true"), {})
    assert first_arrivals(out) == {str(key): [key, key + 10, key + 20] for key in range(10)}


def test_a_relay_has_100_messages_in_flight_by_default(language, start, proxy):
    """On a slow link, more would wait in the connection until their timeout, try after try."""
    out, network = Queue(), proxy(("127.0.0.1", PORT))
    relay = start(language, out.name, relay=True, port=network.port)
    eventually(relay.state, "ready")
    network.silence_sessions()
    with database.transaction():
        for _ in range(150):
            enqueue(out)
    eventually(lambda: sum(out.unsent("taken IS TRUE").values()), 100)


def test_a_silent_broker_is_reported_before_reconnecting_fails(start, proxy):
    """All languages at once, since each waits for its heartbeats."""
    networks = [proxy(("127.0.0.1", PORT)) for _ in LANGUAGES]
    relays = [start(language, Queue().name, relay=True, port=network.port, query="?heartbeat=2")
              for language, network in zip(LANGUAGES, networks, strict=True)]
    eventually(lambda: {relay.state() for relay in relays}, {"ready"})
    for network in networks:
        network.is_silent = True
        network.silence_sessions()
    eventually(lambda: {relay.state() for relay in relays}, {"waiting_for_broker"})
    for relay in relays:
        wait_until(lambda relay=relay: "waiting for the broker" in relay.log())
        first = next(line for line in relay.log().splitlines() if "waiting for the broker" in line)
        assert re.search("heartbeat|connection is lost", first, re.IGNORECASE)


def test_a_bad_url_is_refused_without_its_password(language, start):
    """The user's name is an address too, in case that it is taken for the host."""
    passwords = ["hush/rest", "/hush", *([f"{PORT}/hush/rest"] if language == "dotnet" else [])]
    services = [start(language, "web", relay=True, url=f"amqp://127.0.0.1:{each}@127.0.0.1:{PORT}")
                for each in passwords]
    for service in services:
        assert service.process.wait(TIMEOUT) != 0
        assert "percent-encode" in service.log().lower()
        assert "hush" not in service.log()


def test_an_outage_stops_no_effect(language, start, proxy):
    out, network = Queue(), proxy(("127.0.0.1", PORT))
    with network.outage():
        relay = start(language, out.name, relay=True, port=network.port)
        eventually(relay.state, "waiting_for_broker")
        event, _ = enqueue(out), enqueue(out, destination="email")
        eventually(lambda: out.unsent("error IS NULL"), {event: True})


def test_a_connection_that_is_never_answered_is_given_up(start, proxy):
    """All languages at once, since each waits for its timeout."""
    cases = []
    for language, is_relay in product(LANGUAGES, [False, True]):
        queue, network = Queue(), proxy(("127.0.0.1", PORT))
        network.is_silent = True
        cases.append((network, start(language, queue.name, relay=is_relay, port=network.port)))
    for network, _ in cases:
        wait_until(lambda network=network: network.links)
        network.is_silent = False
    eventually(lambda: [service.state() for _, service in cases], ["ready"] * len(cases))


@pytest.mark.parametrize("is_relay", [False, True])
def test_without_mandatory_an_event_needs_no_subscriber(language, start, is_relay):
    queue = Queue()
    if is_relay:
        enqueue(queue, destination="nowhere")
    else:
        queue.put("a", {"to": "nowhere"})
    service = start(language, queue.name, relay=is_relay, mandatory=False)
    eventually(service.dropped, 1)
    eventually(lambda: queue.unsent("true"), {})


def test_a_direct_reply_is_sent_once(language, publisher, start):
    def has_reply():
        broker.process_data_events()
        return bool(replies)

    queue, replies = Queue(), []
    tag = channel.basic_consume("amq.rabbitmq.reply-to", lambda *reply: replies.append(reply),
                                auto_ack=True)
    channel.basic_publish("", queue.name, '{"reply": true}', pika.BasicProperties(
        message_id="a", reply_to="amq.rabbitmq.reply-to"))
    service = start(language, queue.name, publisher=publisher)
    wait_until(has_reply)
    eventually(lambda: queue.unsent("true"), {})
    channel.basic_cancel(tag)
    assert (len(replies), service.dropped()) == (1, 0)
