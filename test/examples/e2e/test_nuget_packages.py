"""The packed .NET packages in a project outside the source tree."""
import http.client
import subprocess
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import rabbit
from databases import register
from envelopes import envelope
from kill_points import POINTS, kill_at, message_id
from pika import BasicProperties
from pika.exceptions import UnroutableError
from programs import dotnet, needs_dotnet
from settings import SANDBOX, port
from waiting import TIMEOUT, wait_until
from work import Work

pytestmark = needs_dotnet
SCHEMA = "inbox"

QUEUES = {"npgsql": "nuget-npgsql", "efcore": "nuget-efcore", "masstransit": "ReserveStock",
          "wolverine": "reserve-stock", "http": "nuget-http", "rabbitmq": "nuget-rabbitmq"}
ORDERS = range(100, 150)


def post(key, body):
    with closing(http.client.HTTPConnection("127.0.0.1", port("HTTP"))) as server:
        try:
            server.request("POST", "/orders", body,
                           {"Idempotency-Key": key, "Content-Type": "application/json"})
            return server.getresponse().status == 200
        except ConnectionError:
            return False


def publish(channel, queue, body, properties):
    try:
        channel.basic_publish("", queue, body, properties, mandatory=True)
    except UnroutableError:
        return False  # The bus has not created its queue yet.
    return True


def test_each_package_has_a_readme_and_documentation():
    packages = list((SANDBOX / "dotnet/feed").glob("*.nupkg"))
    assert len(packages) == 7
    for package in packages:
        name = package.name.split(".0.")[0]
        with zipfile.ZipFile(package) as archive:
            assert {"README.md", f"lib/net10.0/{name}.xml"} <= set(archive.namelist())


def test_mixed_versions_fail_the_build_with_the_remedy_even_as_indirect_references():
    assert ("error IDEM001: IdemInbox 0.0.0-test does not work with IdemInbox.EntityFrameworkCore"
            " 0.0.0-old. Give this project a PackageReference"
            in (SANDBOX / "dotnet/mixed.log").read_text())


def test_the_kafka_package_brings_its_native_library(database):
    register("nuget-kafka")
    handled = subprocess.check_output([*dotnet("Installed"), "kafka"], text=True, timeout=TIMEOUT)
    assert handled.split() == ["a", "b"]


def test_a_trimmed_program_retries_each_order_and_mails_it_once(database, channel, start):
    def mailed():
        return [line for line in consumer.log.read_text().splitlines() if line.startswith("mailed")]

    queue = "nuget-trimmed"
    channel.queue_declare(queue)
    work = Work(queue)
    consumer = start(queue, [SANDBOX / "dotnet/Trimmed/Trimmed"])
    database.execute("SELECT idem_set_schedule(%s, '10 ms', '10 ms')", [queue])
    for count, orders in enumerate(["1", "12"], start=1):
        for order in orders:
            channel.basic_publish("", queue, "{}", BasicProperties(
                message_id=order, headers={"shop": {"branches": [1, "two"]}}))
        wait_until(lambda count=count: len(mailed()) >= count, "the effect is performed")
    assert consumer.stop() == 0
    assert (work.effects(), mailed()) == ((2, 2), ["mailed 1", "mailed 2"])


@pytest.mark.parametrize("mode", QUEUES)
def test_every_order_takes_effect_once_after_a_kill_at_each_point(mode, database, channel, start):
    def send(order):
        key = message_id(order)
        body, properties = envelope(mode, key, {"order_id": order, "title": "Dune", "copies": 2})
        if mode == "http":
            requests.append(clients.submit(wait_until, lambda: post(key, body), "it answers 200"))
        else:
            wait_until(lambda: publish(channel, queue, body, properties), "the queue exists")

    queue, requests = QUEUES[mode], []
    if mode in ("npgsql", "efcore", "rabbitmq"):
        channel.queue_declare(queue)
    work = Work(queue)
    consumer = start("http /orders" if mode == "http" else queue, [*dotnet("Installed"), mode])
    # An HTTP request never waits in its claim.
    points = POINTS[1:] if mode == "http" else POINTS
    with ThreadPoolExecutor(4) as clients:
        for order, point in zip(ORDERS, points, strict=False):
            kill_at(point, consumer, work, order, send)
        for order in ORDERS:
            send(order)
            send(order)
    for request in requests:
        request.result()
    wait_until(lambda: work.done(ORDERS[-1]) and not rabbit.queues().get(queue),
               "the queue is empty")
    assert work.effects() == (len(ORDERS), len(ORDERS))
    if mode == "rabbitmq":
        assert consumer.stop() == 0
