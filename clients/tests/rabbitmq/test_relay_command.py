"""The command idem-inbox relay."""
import http.client
import re
import socket
import subprocess
import sys
from collections.abc import Callable

import pytest
from queues import QUORUM, Queue, channel, column, database, enqueue, first_arrivals
from services import PORT
from waiting import TIMEOUT, eventually, wait_until

COMMAND = [sys.executable, "-m", "idem_inbox", "relay"]


class Relay:
    def __init__(self, *arguments, port=PORT, query="?heartbeat=60", health="", status=200):
        with socket.create_server(("127.0.0.1", 0)) as free:
            self._port = free.getsockname()[1]
        self._host = "::1" if "::1" in health else "127.0.0.1"
        self.process = subprocess.Popen([*COMMAND, *arguments, f"--health={health}{self._port}",
                                         f"--rabbitmq=amqp://127.0.0.1:{port}/%2F{query}"])
        eventually(lambda: self.get("/ready")[0], status)

    def get(self, path):
        connection = http.client.HTTPConnection(self._host, self._port)
        try:
            connection.request("GET", path)
        except ConnectionRefusedError:
            return None, ""
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.fixture
def queue():
    """Its name is also that of a sender."""
    queue = Queue()
    column("SELECT idem_register(%s)", queue.name)
    return queue


@pytest.fixture
def relay(queue):
    relays = []

    def start(*flags, **options):
        relays.append(Relay(queue.name, *(flags or ["--all-destinations"]), **options))
        return relays[-1]

    yield start
    for each in relays:
        each.process.kill()
        each.process.wait()


def test_keys_stay_in_order_through_a_kill_and_a_refusal(queue, relay, proxy):
    network = proxy(("127.0.0.1", PORT))
    victim = relay(port=network.port)
    network.silence_sessions()
    with database.transaction():
        stuck = {enqueue(queue, "x" * 200_000, "stuck"): True, enqueue(queue, "0", "stuck"): None}
        for n in range(300):
            enqueue(queue, str(n), str(n % 10))
    eventually(lambda: sum(queue.unsent("taken IS TRUE").values()), 11)
    survivors = [relay(), relay()]
    victim.process.kill()

    eventually(lambda: queue.unsent("parked"), stuck)
    assert first_arrivals(queue) == {str(key): list(range(key, 300, 10)) for key in range(10)}
    for each in survivors:
        each.process.terminate()
        assert each.process.wait(TIMEOUT) == 0


def test_a_silent_broker_is_given_up_before_a_publish_times_out(queue, relay, proxy):
    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", queue.name)
    network = proxy(("127.0.0.1", PORT))
    relay(port=network.port, query="")
    network.silence_sessions()
    enqueue(queue, "1", "k")
    eventually(lambda: queue.unsent("true"), {})


def test_a_slow_message_keeps_its_lease_and_an_outage_costs_no_try(queue, relay, proxy):
    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", queue.name)
    network = proxy(("127.0.0.1", PORT))
    running = relay(port=network.port)
    network.silence_sessions()
    first = enqueue(queue, "1", "k")
    eventually(lambda: queue.unsent("taken"), {first: True})
    lease = queue.unsent("leased_until")
    wait_until(lambda: queue.unsent("leased_until") != lease)
    assert queue.unsent("tries") == {first: 1}

    with network.outage():
        eventually(lambda: queue.unsent("failures"), {first: 0})
        assert (running.get("/ready")[0], running.get("/live")[0]) == (503, 200)
        enqueue(queue, "2", "k")
    wait_until(lambda: f'published_total{{sender="{queue.name}"}} 2' in running.get("/metrics")[1])
    assert first_arrivals(queue) == {"k": [1, 2]}


def test_effects_and_other_destinations_stay(queue, relay):
    effect = enqueue(queue, headers={"$idem_send": {"idempotency_key": "7"}})
    other = enqueue(queue, destination="email")
    event = enqueue(queue, "é", headers={"tenant": "a", "$idem_send": {"type": "Paid"}})
    relay(f"--destination={queue.name}")

    _, properties, body = queue.take()
    assert (properties.message_id, properties.type, properties.headers, body.decode()) == (
        event, "Paid", {"tenant": "a"}, "é")
    eventually(lambda: queue.unsent("tries"), {effect: None, other: None})


def test_a_relay_of_its_own_isolates_an_unavailable_queue(queue, relay):
    audit = Queue(QUORUM)
    relay(f"--destination={audit.name}")
    relay(f"--destination={queue.name}")
    with audit.unavailable():
        with database.transaction():
            held = {enqueue(queue, destination=audit.name) for _ in range(100)}
        wait_until(lambda: all(queue.unsent("tries").values()))
        sent = enqueue(queue)
        assert queue.take()[1].message_id == sent
        eventually(lambda: set(queue.unsent("true")), held)


def test_no_mandatory_drops_what_no_queue_takes(queue, relay):
    enqueue(queue, destination="nowhere")
    running = relay("--all-destinations", "--no-mandatory")
    wait_until(lambda: f'dropped_total{{sender="{queue.name}"}} 1' in running.get("/metrics")[1])
    eventually(lambda: queue.unsent("true"), {})


def test_parked_total_counts_only_the_failures_that_park(
        queue: Queue, relay: Callable[[], Relay]) -> None:
    def totals() -> dict[str, str]:
        return dict(re.findall(r"_(failures|parked)_total{.*} (\d+)", running.get("/metrics")[1]))

    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", queue.name)
    unroutable = enqueue(queue, destination="nowhere")
    too_large = enqueue(queue, "x" * 200_000)
    running = relay()
    eventually(totals, {"failures": "2", "parked": "1"})
    assert queue.unsent("parked IS TRUE") == {unroutable: False, too_large: True}


def test_it_takes_nothing_while_its_exchange_is_missing(queue, relay):
    def waits_and_then_publishes():
        sent = enqueue(queue)
        eventually(lambda: running.get("/ready"), (503, f"'{queue.name}': waiting_for_broker\n"))
        channel.exchange_declare(queue.name + ".new", "fanout")
        channel.queue_bind(queue.name, queue.name + ".new")
        channel.exchange_declare(queue.name, "fanout", arguments={
            "alternate-exchange": queue.name + ".new"})  # so that it routes from the start
        assert queue.take()[1].message_id == sent
        eventually(lambda: queue.unsent("true"), {})

    column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", queue.name)
    running = relay("--all-destinations", f"--exchange={queue.name}", status=503)
    waits_and_then_publishes()
    channel.exchange_delete(queue.name)
    waits_and_then_publishes()


def test_the_metrics_tell_that_the_database_is_away(queue, relay):
    def gauges():
        return re.findall(r"^idem_inbox_relay_(ready|oldest)\S* (\d)", running.get("/metrics")[1],
                          re.MULTILINE)

    database.execute(f'CREATE ROLE "{queue.name}" LOGIN SUPERUSER')
    running = relay("--all-destinations", f"--database=user={queue.name}")
    eventually(gauges, [("ready", "1"), ("oldest", "0")])
    database.execute(f'ALTER ROLE "{queue.name}" NOLOGIN')
    column("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", queue.name)
    eventually(gauges, [("ready", "0")])


@pytest.mark.parametrize("health", [":", "[::1]:"])
def test_other_addresses_and_a_list_of_destinations(relay, capfd, health):
    if "::1" in health:
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:
            pytest.skip("the loopback interface has no IPv6")
    relay("--destination=placed,paid", health=health)
    assert "repeat the flag" in capfd.readouterr().err


@pytest.mark.parametrize("rest", [
    "app:hush/rest@127.0.0.1:{port}", "app:[hush]@127.0.0.1:{port}", "hush@127.0.0.1:{port}",
    "127.0.0.1:{port}?ssl_options={{'password':'hush'", "127.0.0.1:{port}?hush=1",
    "127.0.0.1:{port}?ssl_options={{'ca_certs':'missing.pem'}}"])
def test_a_bad_url_ends_it_with_one_line(rest):
    result = subprocess.run(
        [*COMMAND, "web", "--all-destinations", f"--rabbitmq=amqps://{rest.format(port=PORT)}"],
        capture_output=True, text=True, timeout=TIMEOUT)
    [line] = result.stderr.splitlines()
    assert (result.returncode, "the broker's URL" in line, "hush" in line) == (1, True, False)


@pytest.mark.parametrize(("arguments", "remedy"), [
    ("{name} amqp://app:hush@127.0.0.1 --all-destinations", "put --rabbitmq"),
    ("{name} --all-destinations amqp://app:hush@127.0.0.1", "unrecognized arguments"),
    ("{name} --all-destinations --exchange=amqp://app:hush@127.0.0.1", "put --rabbitmq"),
    ("{name} --all-destinations --kafka-config=amqp://app:hush@127.0.0.1", "cannot read"),
    ("{name} --all-destinations --kafka=app:hush@127.0.0.1:1", "--kafka-config"),
    ("{name}", "--all-destinations"),
    ("{name} --all-destinations --kafka=127.0.0.1:1", "name one broker"),
    ("{name} --all-destinations --health=http", "must be a port"),
    ("{name} --all-destinations --rabbitmq=127.0.0.1", "amqp://"),
    ("{name} --all-destinations --database=shop", "dbname="),
    ("{name} misspelled --all-destinations", "idem_register()"),
    ("{name} --all-destinations --database=user={name}", "idem_grant("),
])
def test_a_mistake_ends_it_with_the_remedy(queue, arguments, remedy):
    database.execute(f'CREATE ROLE "{queue.name}" LOGIN')
    result = subprocess.run([*COMMAND, f"--rabbitmq=amqp://127.0.0.1:{PORT}",
                             *arguments.format(name=queue.name).split()],
                            capture_output=True, text=True, timeout=TIMEOUT)
    assert result.returncode != 0
    assert remedy in result.stderr.splitlines()[-1]
    assert "Traceback" not in result.stderr
    assert "hush" not in result.stderr
