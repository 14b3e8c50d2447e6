"""What docs/packages/kafka.md promises about records, offsets, sending and settings."""
import json
import re
import subprocess
import sys
import threading
import time
from hashlib import sha256

import pytest
from confluent_kafka import KafkaError

from cluster import OFFSET_COMMIT, OFFSET_FETCH, PRODUCE
from waiting import expect, require, wait_until

WINDOW = 100
NOW = time.time_ns() // 10**6  # a real broker would delete old records


def test_records_survive_a_retry(world):
    def digest(key):
        return "sha256:" + sha256(f"{topic}/".encode() + key).hexdigest()

    topic, source = world.name, '/a"\\\n\x1f\x7f<é\u2028😀'
    [event_id] = world.column("SELECT idem_cloudevent_id(%s)",
                              json.dumps({"source": source, "id": "17"}))
    # What is produced, and what the handler must see.
    cases = [
        ({}, {"id": f"{topic}/1/0/{NOW}", "key": None, "record_key": None, "body": b"x",
              "topic": topic, "partition": 1, "timestamp": NOW, "headers": {}, "repeated": None}),
        ({"body": None, "key": "é"}, {"body": None, "key": f"{topic}/é"}),
        ({"body": b"", "key": b""}, {"body": b"", "key": None, "record_key": b""}),
        ({"key": b"\xff\0"}, {"key": digest(b"\xff\0"), "record_key": b"\xff\0"}),
        ({"key": b"k" * 2000}, {"key": digest(b"k" * 2000), "record_key": b"k" * 2000}),
        ({"headers": [("a", b"\xff"), ("b", b"\0"), ("a", None), ("a", "é"), ("$idem_key", "k")]},
         {"headers": {"a": "é", "b": b"\0"}, "repeated": {"a": [b"\xff", None, "é"]}, "key": None}),
        ({"headers": {"ce_source": source, "ce_id": "17", "ce_type": "paid", "message_id": "no"}},
         {"id": event_id, "type": "paid"}),
        ({"headers": {"ce_id": "17", "message_id": "m", "type": "t", "content-type": "c/t",
                      "correlation_id": "c", "reply_to": "r"}},
         {"id": "m", "type": "t", "content_type": "c/t", "correlation_id": "c", "reply_to": "r"}),
    ]
    if world.cluster.is_mock:  # a broker may refuse a time so far ahead
        cases.append(({"timestamp": NOW * 10**6}, {"timestamp": None}))
    world.answer = lambda seen: "fail" if world.tries.count(seen) == 1 else "ok"
    replica = world.start()
    world.await_log("assigned")
    for record, _ in cases:
        world.cluster.produce(**{"body": b"x", "partition": 1, "timestamp": NOW, **record})
    world.cluster.flush()
    # The Python client cannot send a header whose name is not UTF-8.
    subprocess.run(["kcat", "-P", "-b", world.cluster.address, "-t", topic, "-p", "1",
                    "-H", b"\xff=x", "-H", "message_id=odd"], input=b"x", check=True)
    cases.append(({}, {"id": "odd", "headers": {"\ufffd": "x", "message_id": "odd"}}))
    world.await_effects(len(cases))

    for message_id in ("m", None, b"", b"\xff"):  # a second copy, and unusable ids
        world.cluster.produce(b"x", partition=1, headers=[("message_id", message_id)])
    world.cluster.flush()
    world.await_commits()
    world.await_attention("parked", 3)
    replica.stop()
    expect(len(world.effects()), len(cases), "effects")
    for offset, (_, expected) in enumerate(cases):
        first, *retries = [seen for seen in world.tries if seen["offset"] == offset]
        expect({name: first[name] for name in expected}, expected, f"offset {offset}")
        expect(retries, [first], f"the retry of offset {offset}")
    require("will be ignored" not in world.log(), "a client got the other's settings")


def test_a_new_group_begins_at_a_header_name_that_is_not_text(world):
    subprocess.run(["kcat", "-P", "-b", world.cluster.address, "-t", world.name,
                    "-H", b"\xff=x"], input=b"x", check=True)
    replica = world.start()
    wait_until(lambda: world.tries or replica.deaths, "the record is read")
    expect([seen["headers"] for seen in world.tries], [{"\ufffd": "x"}], "the headers")


def _start_at_the_end(world):
    """Returns a replica for which the next record, at offset WINDOW, is no redelivery."""
    for _ in range(WINDOW - 1):  # copies cost little
        world.cluster.produce("quiet", key="first", partition=0, headers={"message_id": "first:0"})
    world.send(["first"], body="quiet", partition=0)
    replica = world.start()
    world.await_effects(1)
    world.await_commits()
    return replica


def test_no_offset_passes_a_running_handler(world):
    replica = _start_at_the_end(world)
    release = world.block("slow:0")
    world.send(["slow"], partition=0)
    world.send(range(10), rounds=12, body="quiet", partition=0)
    world.await_effects(WINDOW)
    world.send(["other"], partition=1)
    world.await_effects(WINDOW + 1)
    wait_until(lambda: world.cluster.committed()[1] == 1, "another partition moves on")
    expect((world.cluster.committed()[0], len(world.effects())), (WINDOW, WINDOW + 1),
           "the offset and the effects")

    threading.Timer(1, release.set).start()
    replica.stop()
    require("slow:0" in world.effects(), "SIGTERM did not let the handler finish")
    require(world.cluster.committed()[0] >= 2 * WINDOW, "the stop committed nothing")
    replica.start()
    world.finish()


def test_a_paused_partition_resumes(world):
    """It is paused once during a rebalance, and once more afterwards."""
    world.settings["debug"] = "topic"
    _start_at_the_end(world)
    release = world.block("slow:0")
    world.send(["slow"], partition=0)
    world.send(range(10), rounds=2, body="quiet".ljust(500_000), partition=0)
    world.await_log("Application pausing")
    world.cluster.rebalance()
    wait_until(lambda: world.log().count("Application pausing") >= 2, "it is read again")
    release.set()
    world.finish()


def test_the_cluster_fails(world):
    world.cluster.tell("fail", OFFSET_COMMIT, KafkaError.GROUP_AUTHORIZATION_FAILED, 1000)
    world.send(range(10), rounds=11, body="quiet", partition=0)
    replica = world.start()
    world.await_log("Group authorization failed")
    world.await_effects(WINDOW)
    world.cluster.tell("down")
    wait_until(lambda: any("waiting for" in line and "Connection refused" in line
                           for line in world.log().splitlines()), "the outage is reported")
    expect(len(world.effects()), WINDOW, "effects while nothing could be committed")
    world.cluster.tell("fail", OFFSET_COMMIT, 0, 0)
    world.cluster.tell("up")
    wait_until(lambda: world.log().count("recovered") >= 2, "both recoveries are reported")
    world.await_effects(110)
    world.await_commits()

    release = world.block("last:0")
    world.send(["last"])
    wait_until(lambda: world.tries, "a handler runs")
    world.cluster.tell("down")
    release.set()
    replica.stop()
    expect(len(world.effects()), 111, "effects")


def test_the_coordinator_moves_after_an_assignment(world):
    world.send(range(3))
    world.cluster.tell("fail", OFFSET_FETCH, KafkaError.NOT_COORDINATOR, 1)
    world.start()
    world.await_effects(3)
    world.finish()


@pytest.mark.also_asyncio
def test_sending(world):
    output = world.cluster.output
    answers = {
        "a:0": [{"to": output, "body": b"1", "key": b"\xff", "timestamp": NOW, "type": "t",
                 "content_type": "c/t", "correlation_id": "c", "reply_to": "r",
                 "repeated": {"hop": ["x", "y"]},
                 "headers": {"message_id": "forwarded", "text": "é", "bytes": b"\0", "null": None,
                             "json": [1, True], "hop": "y"}}],
        "a:1": [{"to": output, "body": None, "key": b"\xff"}],
        "b:0": [{"to": "no topic", "body": b""}],
        "b:1": [{"to": output, "body": b"x" * 2000}],
    }
    world.settings |= {"message.max.bytes": 1000, "linger.ms": 0}
    world.settings["max.in.flight"] = 10  # which rules out idempotence
    world.answer = lambda seen: answers[seen["id"]]
    world.send("ab", rounds=2)
    world.start()
    full, tombstone = world.cluster.published(2)
    expect((full.value(), full.key(), full.timestamp()[1]), (b"1", b"\xff", NOW), "the record")
    expect((tombstone.value(), tombstone.key()), (None, b"\xff"), "the tombstone")
    own_id = dict(full.headers())["message_id"]
    expect(len(own_id), 36, "the id's length")
    expect(sorted(full.headers()), [
        ("bytes", b"\0"), ("content-type", b"c/t"), ("correlation_id", b"c"), ("hop", b"x"),
        ("hop", b"y"), ("json", b"[1,true]"), ("message_id", own_id), ("null", None),
        ("reply_to", b"r"), ("text", "é".encode()), ("type", b"t")], "the headers")
    world.await_attention("parked", 2)
    world.finish()
    require("will be ignored" not in world.log(), "a client got the other's settings")


def test_a_relay_waits_for_the_delivery_report(world):
    # These make the error fatal for the client, which must then be replaced.
    world.settings |= {"enable.idempotence": True, "enable.gapless.guarantee": True}
    world.cluster.tell("fail", PRODUCE, KafkaError.CLUSTER_AUTHORIZATION_FAILED, 1000)
    with world.database.transaction():
        world.column("SELECT idem_claim('request', %s)", world.name)
        [sent_id] = world.column("SELECT idem_send(%s, 'x'::bytea)::text", world.cluster.output)
        world.column("SELECT idem_complete()")
    relay = world.start("--relay")
    wait_until(lambda: re.search("not published|to the sweeper", world.log()), "publishing fails")
    world.cluster.tell("fail", PRODUCE, 0, 0)
    expect(world.cluster.published(1)[0].headers(), [("message_id", sent_id.encode())], "headers")
    wait_until(lambda: not any(world.column("SELECT unsent FROM idem_backlog")), "it is deleted")
    relay.stop()
    expect(relay.deaths, [], "deaths")


@pytest.mark.only("python")
def test_the_relay_command_keeps_a_key_in_order(world):
    ids = world.column("SELECT idem_enqueue(%s, %s, '', NULL, 'k')::text"
                       " FROM generate_series(1, 5)", world.name, world.cluster.output)
    with subprocess.Popen([sys.executable, "-m", "idem_inbox", "relay", world.name,
                           "--all-destinations", "--kafka", world.cluster.address],
                          env=world.environment, stderr=subprocess.DEVNULL) as relay:
        try:
            records = world.cluster.published(5)
        finally:
            relay.terminate()
    expect([(each.key(), dict(each.headers())) for each in records],
           [(b"k", {"idem-ordering-key": b"k", "message_id": each.encode()}) for each in ids],
           "keys and headers")
    expect(relay.returncode, 0, "the exit status")


def test_refusals(world):
    for name, value in [("enable.auto.commit", True), ("enable.auto.offset.store", "1"),
                        ("auto.offset.reset", "latest"), ("topic.request.required.acks", 1),
                        ("acks", 0), ("delivery.report.only.error", True), ("group.id", ""),
                        ("bootstrap.servers", ""), ("fetch.misspelled", 1)]:
        world.require_failure({name: value}, name)
    world.require_failure({"auto.offset.reset": "error"}, "offset")
    world.database.execute(
        "UPDATE pg_extension SET extversion = '1.15' WHERE extname = 'idem_inbox'")
    world.database.execute("CREATE OR REPLACE FUNCTION idem_version() RETURNS text RETURN '1.15.0'")
    world.require_failure({}, "needs 3.0 or later")


def test_a_stored_message_of_another_topic_is_parked(world):
    for topic in (world.name, "refunds"):
        world.column("SELECT idem_receive(%s::text, %s, 'x', %s)", topic, world.name,
                     json.dumps({"$idem_properties": {"topic": topic}}))
    world.start()
    world.await_attention("parked", 1)
    world.await_effects(1)
    world.await_log("give each handler its own consumer")
    expect(world.effects(), [world.name])
