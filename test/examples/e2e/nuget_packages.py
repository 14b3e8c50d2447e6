"""The packed .NET packages in a project outside the source tree, killed at each point."""
import concurrent.futures
import contextlib
import http.client
import os
import pathlib
import subprocess
import zipfile

import pika

from envelopes import envelope
from kill_points import POINTS, kill_at, message_id
from lib import Consumer, Work, dotnet, equal, finish, ok, queues, register, wait_until

PROGRAM = dotnet("Installed/Installed.dll")
QUEUES = {"npgsql": "nuget-npgsql", "efcore": "nuget-efcore", "masstransit": "ReserveStock",
          "wolverine": "reserve-stock", "http": "nuget-http", "rabbitmq": "nuget-rabbitmq"}
ORDERS = range(100, 150)


def post(key, body):
    address = ("127.0.0.1", int(os.environ["HTTP_PORT"]))
    with contextlib.closing(http.client.HTTPConnection(*address)) as server:
        try:
            server.request("POST", "/orders", body,
                           {"Idempotency-Key": key, "Content-Type": "application/json"})
            return server.getresponse().status == 200
        except ConnectionError:
            return False


def test(mode, queue):
    requests = []

    def delivered(body, properties):
        try:
            channel.basic_publish("", queue, body, properties, mandatory=True)
        except pika.exceptions.UnroutableError:
            return False  # the bus has not created its queue yet
        return True

    def send(order):
        key = message_id(order)
        body, properties = envelope(mode, key, {"order_id": order, "title": "Dune", "copies": 2})
        if mode == "http":
            requests.append(clients.submit(wait_until, lambda: post(key, body), "status 200", 180))
        else:
            wait_until(lambda: delivered(body, properties), queue, 180)

    # An HTTP request never waits in its claim.
    points = POINTS[1:] if mode == "http" else POINTS
    if mode in ("npgsql", "efcore", "rabbitmq"):
        channel.queue_declare(queue)
    work = Work(queue)
    register("http /orders" if mode == "http" else queue)
    consumer = Consumer("nuget", mode, ["dotnet", PROGRAM, mode])
    try:
        for order, point in zip(ORDERS, points, strict=False):
            kill_at(point, consumer, work, order, send)
        for order in ORDERS:
            send(order)
            send(order)
        for request in requests:
            request.result()
        wait_until(lambda: work.done(ORDERS[-1]) and not queues().get(queue), "an empty queue", 180)
        for order, point in zip(ORDERS, points, strict=False):
            equal(work.done(order), 1, f"{mode}: killed {point}: processed once")
        equal({work.done(order) for order in ORDERS}, {1}, f"{mode}: none lost, none doubled")
        if mode == "rabbitmq":
            consumer.process.terminate()
            equal(consumer.process.wait(180), 0, f"{mode}: SIGTERM ends it with status 0")
    finally:
        consumer.kill()
        work.end()
        # buses.py uses the same consumer names.
        work.database.execute("DELETE FROM reservation WHERE consumer = %s", [queue])
        work.database.execute("SELECT idem_stats_reset()")


packages = sorted(pathlib.Path(dotnet("feed")).glob("*.nupkg"))
equal(len(packages), 7, "seven packages")
for package in packages:
    name = package.name.split(".0.")[0]
    with zipfile.ZipFile(package) as archive:
        ok({"README.md", f"lib/net10.0/{name}.xml"} <= set(archive.namelist()),
           f"{name} has a README and XML documentation")

refusal = pathlib.Path(dotnet("mixed.log")).read_text(encoding="utf-8")
ok("error IDEM001: IdemInbox 0.0.0-test does not work with IdemInbox.EntityFrameworkCore 0.0.0-old."
   " Give this project a PackageReference" in refusal,
   "mixed versions fail the build with the remedy, even as indirect references", refusal)

# This shows that the package brings its native library.  test/runner/kafka kills its consumers.
register("nuget-kafka")
handled = subprocess.check_output(["dotnet", PROGRAM, "kafka"], text=True, timeout=180)
equal(handled.split(), ["a", "b"], "kafka: each record is handled once, in order")

broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"] + "?heartbeat=0"))
channel = broker.channel()
channel.confirm_delivery()
with concurrent.futures.ThreadPoolExecutor(4) as clients:
    for mode_and_queue in QUEUES.items():
        test(*mode_and_queue)
finish()
