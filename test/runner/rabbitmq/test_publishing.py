"""A broker that refuses, blocks or is away."""
import subprocess
from contextlib import contextmanager

from network import Network
from queues import Queue, column, database
from services import LANGUAGES, PORT, until


@contextmanager
def memory_alarm():
    command = ["rabbitmqctl", "-q", "set_vm_memory_high_watermark"]
    subprocess.run([*command, "0.00001"], check=True)
    try:
        yield
    finally:
        subprocess.run([*command, "0.6"], check=True)


def test_a_refused_message_has_the_reason_and_delays_no_other(language, start):
    queue, out = Queue(), Queue()
    bad = {"large": {"size": 200_000}, "large headers": {"padding": 200_000},
           "long exchange": {"exchange": "x" * 256}, "typo": {"exchange": "evnts"},
           "unroutable": {"to": "nowhere"}}
    for name, job in bad.items():
        for n in range(10):
            queue.put(f"before {name} {n}", {"to": out.name})
        queue.put(name, {"to": out.name} | job)
    start(language, queue.name)

    until(lambda: queue.unsent("error IS NOT NULL"), dict.fromkeys(bad, True))
    assert {name for name, is_parked in queue.unsent("parked").items() if is_parked} == {
        "large", "large headers", "long exchange"}
    errors = queue.unsent("error")
    assert "max size" in errors["large"]
    assert "evnts" in errors["typo"]
    until(out.length, 50)


def test_a_memory_alarm_is_reported_and_does_not_stop_consuming(start):
    """All languages at once, since the alarm is the whole broker's."""
    queues, out = [Queue() for _ in LANGUAGES], Queue()
    for queue in queues:
        for n in range(30):
            queue.put(str(n), {"to": out.name})
    with memory_alarm():
        services = [start(language, queue.name)
                    for language, queue in zip(LANGUAGES, queues, strict=True)]
        until(lambda: [sum(queue.unsent("(error ~ 'low on memory') IS TRUE").values())
                       for queue in queues], [30] * len(queues))
        until(lambda: {service.state() for service in services}, {"waiting_for_broker"})
        until(lambda: all("low on memory" in service.log() for service in services))

    until(lambda: {service.state() for service in services}, {"ready"})
    column("SELECT idem_age('1 hour')")
    until(lambda: any(queue.unsent("true") for queue in queues), False)
    assert out.length() >= 30 * len(queues)


def test_a_relay_publishes_and_notices_an_outage_while_idle(language, start):
    out, network = Queue(), Network(("127.0.0.1", PORT))
    relay = start(language, out.name, relay=True, port=network.port)

    def passes(body):
        until(relay.state, "ready")
        with database.transaction():
            column("SELECT idem_claim(%s::text, %s)", body, out.name)
            column("SELECT idem_send_text(%s, %s)", f"{out.name}.placed", body)
            column("SELECT idem_complete(%s::text, %s)", body, out.name)
        assert out.take()[2].decode() == body
        until(lambda: out.unsent("true"), {})

    passes("before")
    with network.outage():
        until(relay.state, "waiting_for_broker")
    passes("after")
    relay.stop()
