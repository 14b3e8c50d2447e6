"""NATS JetStream: what was not acknowledged in time is delivered again, and
has its effect once."""
import json
import os
import signal

from brokers import Nats
from lib import EXAMPLES, SANDBOX, Consumer, Work, drain_inbox, equal, finish, ok, wait_until
from runner_checks import check_redelivery, check_stop

STREAM = "jetstream"
COUNT = 100


def keep_ids_for(seconds):
    verb = "UPDATE" if seconds < 1 else "CREATE"
    nats.ask(f"$JS.API.STREAM.{verb}.{STREAM}", json.dumps({
        "name": STREAM, "subjects": ["orders"], "retention": "limits", "storage": "file",
        "duplicate_window": int(seconds * 1e9)}).encode())


def publish(order, body=None, header=None):
    """Says whether the stream has stored it."""
    if body is None:
        body = json.dumps({"data": {"order_id": order, "title": "Dune", "copies": 2}})
    if header is None:
        header = f"Nats-Msg-Id: order-{order}\r\n"
    return not nats.ask("orders", body.encode(), header).get("duplicate", False)


def state():
    return nats.ask(f"$JS.API.CONSUMER.INFO.{STREAM}.{STREAM}")


def redelivered():
    """The deliveries that were not the first one of their message."""
    delivered = state()["delivered"]
    return delivered["consumer_seq"] - delivered["stream_seq"]


def set_ack_wait(seconds):
    config = state()["config"] | {"ack_wait": int(seconds * 1e9)}
    nats.ask(f"$JS.API.CONSUMER.DURABLE.CREATE.{STREAM}.{STREAM}",
             json.dumps({"stream_name": STREAM, "config": config}).encode())


def drain():
    last = nats.ask(f"$JS.API.STREAM.INFO.{STREAM}")["state"]["last_seq"]
    wait_until(lambda: state()["ack_floor"]["stream_seq"] == last, "the stream is not drained")
    drain_inbox([consumer])


nats = Nats()
work = Work(STREAM)
keep_ids_for(120)
stored = [publish(order) for order in (*range(1, COUNT + 1), 1)]
equal(stored, [True] * COUNT + [False], "the stream drops a copy sent within its window")
keep_ids_for(0.1)
wait_until(lambda: publish(COUNT), "the stream forgets the last id")
equal([publish(order) for order in range(1, COUNT)], [True] * (COUNT - 1),
      "and takes it after that")

consumer = Consumer(STREAM, 1, ["node", EXAMPLES + "/node/jetstream.js", STREAM])
try:
    wait_until(lambda: work.effects()[0], "the first effect")
    drain()
    equal(work.effects(), (COUNT, COUNT), "every effect once")
    ok(state()["config"]["ack_wait"] > 60e9, "ack_wait is longer than the handler's time limit")
    set_ack_wait(2)

    before = redelivered()
    work.hold()
    publish(COUNT + 1)
    work.wait()
    wait_until(lambda: redelivered() > before, "a redelivery")
    work.release()
    drain()
    equal(work.effects(), (COUNT + 1, COUNT + 1), "redelivered during the work: done once")

    before = redelivered()
    work.lose([consumer], lambda: publish(COUNT + 2))
    equal(state()["num_ack_pending"], 1, "killed between its commit and its acknowledgement")
    consumer.start()
    drain()
    ok(redelivered() > before, "which is delivered again")
    equal(work.effects(), (COUNT + 2, COUNT + 2), "and not done again")

    check_redelivery(consumer, work, COUNT + 3, publish)
    drain()
    set_ack_wait(90)
    check_stop(consumer, work, COUNT + 4, publish)
    wait_until(lambda: state()["num_ack_pending"] == 0, "the acknowledgement before the exit")
    consumer.start()

    publish(1, '{"data": {}}')
    publish(COUNT + 5, "{")
    publish(COUNT + 6, header="")
    drain()
    equal(work.effects(), (COUNT + 4, COUNT + 4), "other content, no JSON, no id: no effect")
    equal(work.one("SELECT count(*) FROM idem_attention WHERE consumer = %s"), (3,),
          "and listed in idem_attention")

    with open(SANDBOX + "/nats.pid", encoding="utf-8") as pid:
        os.kill(int(pid.read()), signal.SIGTERM)
    equal(consumer.process.wait(60), 1, "without its broker, it exits with an error")
finally:
    consumer.kill()
    work.end()
finish()
