"""Rewinds, unreadable topics and refusals by the cluster, as far as the mock can show them."""
import asyncio
import logging
import os
import re
import threading
import time

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from idem_inbox.sources import kafka_producer, kafka_settings

from cluster import FETCH, INIT_PRODUCER_ID, OFFSET_COMMIT, PRODUCE
from waiting import expect, require, wait_until
from world import World, days_ago


def test_a_rewind_repeats_no_work(world: World) -> None:
    world.cluster.require_mock()  # a broker would delete these records
    world.send(range(5), partition=0, timestamp=days_ago(90))
    replica = world.start("--accept")
    world.await_effects(5)
    world.await_commits()

    world.cluster.tell("fail", FETCH, KafkaError.OFFSET_OUT_OF_RANGE, 1)
    world.await_log("gone back from offset 5 to 0")
    world.send(["later"], partition=0)
    world.await_effects(6)
    world.await_commits()
    expect(replica.deaths, [], "deaths while the inbox knows the records")

    world.column("SELECT idem_forget(message_id, consumer) FROM effect")
    world.cluster.tell("fail", FETCH, KafkaError.OFFSET_OUT_OF_RANGE, 1)
    wait_until(lambda: replica.deaths or len(world.effects()) > 6, "the consumer ends")
    expect((len(world.effects()), world.cluster.committed()[0]), (6, 6), "effects and the offset")
    require("--reset-offsets" in world.log(), "the error names no remedy")


def test_a_restart_does_not_get_past_a_rewind(world: World) -> None:
    world.column("SELECT idem_set_retention('1 day')")
    world.send(range(5), partition=0, timestamp=days_ago(2))
    world.cluster.commit(0, 50)
    world.require_failure({}, "had reached offset 50")
    expect((world.effects(), world.cluster.committed()[0]), ([], 50), "effects and the offset")

    world.column("SELECT idem_register(%s, retention => '3 days')", world.name)
    world.start()
    wait_until(lambda: world.cluster.committed()[0] == 5, "the offset follows the shorter log")
    world.finish()


def test_a_rewind_that_ends_midway_keeps_the_offset(world: World) -> None:
    """More recent records come first than a window holds, so some of them are committed."""
    world.cluster.require_mock()  # a broker would delete these records
    world.send(range(120), body="quiet", partition=0)
    world.send(["old"], partition=0, timestamp=days_ago(90))
    world.cluster.commit(0, 500)
    world.require_failure({}, "had reached offset 500")
    expect(world.cluster.committed()[0], 500, "the offset")
    require("old:0" not in world.effects(), "the old record took effect")


def test_deleted_records_cause_a_warning(world: World) -> None:
    world.cluster.require_mock()
    for _ in range(9):  # more than the mock keeps
        world.cluster.produce(b"quiet" + os.urandom(900_000), partition=0)
        world.cluster.flush()
    world.cluster.commit(0, 1)
    world.start()
    wait_until(lambda: re.search(r"(?i)warn.*\s*.*offset reset", world.log()), "it warns")


def test_the_status_names_what_cannot_be_read(world: World) -> None:
    other = world.cluster.output
    world.cluster.tell("topic-error", other, KafkaError.UNKNOWN_TOPIC_OR_PART)
    world.start("--status", f"--topics={world.name},{other}")
    world.await_status(f"ready cannot read topic {other} .*")
    require("recovered" not in world.log(), "it claims to have recovered")
    world.cluster.tell("fail", FETCH, KafkaError.TOPIC_AUTHORIZATION_FAILED, 1000)
    world.await_status("waiting_?for_?broker .*authorization.*")
    world.cluster.tell("fail", FETCH, 0, 0)
    world.cluster.tell("topic-error", other, 0)
    world.await_status("ready ")  # although no record arrives


def test_a_spare_replica_is_ready(world: World) -> None:
    world.use_new_protocol()
    topic = f"{world.name}.single"
    world.cluster.create(topic, partitions=1)
    world.start("--status", f"--topics={topic}")
    world.await_log("assigned 1 ")
    world.start("--status", f"--topics={topic}")
    wait_until(lambda: world.log().lower().count("status: ready") >= 2, "both are ready")
    require("does not tell" not in world.log(), "the client's internals have changed")


def test_a_commit_finds_the_topic_deleted(world: World) -> None:
    world.cluster.tell("fail", OFFSET_COMMIT, KafkaError.UNKNOWN_TOPIC_OR_PART, 1000)
    world.send(range(3), partition=0)
    world.start()
    world.await_log("Unknown topic")
    world.cluster.tell("fail", OFFSET_COMMIT, 0, 0)
    world.await_commits()
    expect(world.log().count("assigned 4 "), 2, "assignments before the first commit")
    world.finish()


def test_a_pause_discards_little(world: World) -> None:
    world.settings["debug"] = "topic,fetch"
    world.cluster.tell("fail", OFFSET_COMMIT, KafkaError.GROUP_AUTHORIZATION_FAILED, 1000)
    for _ in range(100):
        for _ in range(200):
            world.cluster.produce("quiet", partition=0, headers={"message_id": "copy"})
        world.cluster.flush()
    world.start()
    world.await_log("Application pausing")
    fetched = sum(map(int, re.findall(r"Enqueue (\d+) message", world.log())))
    require(7300 < fetched < 9300, f"{fetched} records were fetched, to read 7,300 ahead")


def test_keys_and_headers_count_as_read_ahead(world: World) -> None:
    world.settings["debug"] = "topic"
    world.cluster.tell("fail", OFFSET_COMMIT, KafkaError.GROUP_AUTHORIZATION_FAILED, 1000)
    for _ in range(350):  # 14 MB, of which a partition may hold 8
        world.cluster.produce("quiet", key=bytes(20_000), partition=0,
                              headers={"message_id": "copy", "trace": bytes(20_000)})
    world.cluster.flush()
    world.start()
    world.await_log("Application pausing")


def test_a_refused_batch_is_sent_singly(world: World) -> None:
    world.settings |= {"linger.ms": 3000, "debug": "msg"}  # long enough for all to share a batch
    world.cluster.tell("fail", PRODUCE, KafkaError.MSG_SIZE_TOO_LARGE, 2)
    for _ in range(3):
        world.store(world.cluster.output)
    world.start("--relay")
    world.cluster.published(2)
    world.await_attention("parked", 1)
    expect(re.findall(r"Produce MessageSet with (\d+) ", world.log()), ["3", "1", "1", "1"],
           "the batches")
    require(re.search(r"with 3 .*PID\{Id", world.log()), "the producer is not idempotent")


def test_sending_without_a_producer_id_or_a_topic(world: World) -> None:
    world.cluster.tell("fail", INIT_PRODUCER_ID, KafkaError.CLUSTER_AUTHORIZATION_FAILED, 1000)
    world.cluster.tell("topic-error", "missing", KafkaError.UNKNOWN_TOPIC_OR_PART)
    world.store(world.cluster.output)
    world.start("--relay")
    world.cluster.published(1)
    world.await_log("without idempotence")
    require(not re.search("not published|to the sweeper", world.log()), "a message had to wait")
    world.store("missing")
    wait_until(lambda: re.search("not published|to the sweeper", world.log()), "publishing fails")
    world.await_log("Unknown topic")
    require("Message timed out" not in world.log(), "a timeout is blamed")


def test_no_message_fails_while_the_producer_is_replaced(world: World) -> None:
    def has_fallen_back() -> bool:
        world.store(world.cluster.output)
        return "without idempotence" in world.log()

    world.cluster.tell("fail", INIT_PRODUCER_ID, KafkaError.CONCURRENT_TRANSACTIONS, 1000)
    world.store(world.cluster.output)
    world.start("--relay")
    wait_until(lambda: any(world.column("SELECT taken FROM idem_outbox")), "it is in flight")
    world.cluster.tell("fail", INIT_PRODUCER_ID, KafkaError.CLUSTER_AUTHORIZATION_FAILED, 1000)
    wait_until(has_fallen_back, "the publisher has fallen back")
    wait_until(lambda: not world.column("SELECT 1 FROM idem_outbox"), "all are published")
    require(not re.search("not published|to the sweeper", world.log()), "a message had to wait")


@pytest.mark.only("python")
def test_what_a_recent_client_does_in_an_outage(world: World, monkeypatch: pytest.MonkeyPatch,
                                                caplog: pytest.LogCaptureFixture) -> None:
    """It gives up without a token, and logs each failed connection. Debian's does neither."""
    def create(chosen: dict[str, object]) -> object:
        attempts.append((chosen.get("enable.idempotence"), threading.current_thread()))
        if len(attempts) == 1:
            raise KafkaException(KafkaError(KafkaError.SASL_AUTHENTICATION_FAILED))
        return Producer(chosen)

    async def deliver() -> object:
        producer = kafka_producer.LastingProducer(settings, prefer_idempotence=True)
        error = await producer.deliver({"topic": world.cluster.output})
        await producer.close(5)
        return error

    attempts: list[tuple[object, threading.Thread]] = []
    settings = kafka_settings.producer_settings(world.settings, publish_timeout=60)
    monkeypatch.setattr(kafka_producer, "Producer", create)
    expect(asyncio.run(deliver()), None, "the error")
    expect([(is_on, thread is threading.main_thread()) for is_on, thread in attempts],
           [(True, False)] * 2, "idempotence, and whether the event loop had to wait")
    for _ in range(20):
        settings["logger"].log(logging.ERROR, "%s: %s", "FAIL", "refused")
    expect([line.levelname for line in caplog.records if "FAIL" in line.message], ["WARNING"])


@pytest.mark.only("dotnet")
def test_a_relay_asks_again_for_a_token(world: World) -> None:
    """Its handler throws. Without a token, the client does not connect."""
    world.settings |= {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER"}
    relay = world.start("--relay-without-token")
    wait_until(lambda: world.log().count("asked for a token") >= 2, "it asks again")
    world.await_log("no answer from the token service")
    relay.stop()
    expect(relay.deaths, [], "deaths")


def test_a_partition_without_a_leader_stalls_no_consumer(world: World) -> None:
    output = world.cluster.output
    world.cluster.tell("leader", output, 0, -1)
    world.settings["message.timeout.ms"] = 6000
    world.column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", world.name)
    world.answer = lambda seen: [{"to": output, "body": b"", "key": seen["id"].encode()}]
    world.send(range(200))
    world.start()
    world.await_effects(200)
    wait_until(lambda: all(world.column("SELECT error FROM idem_outbox")),
               "only the messages for that partition are left")
    [in_slots] = world.column("SELECT count(*) FROM idem_outbox WHERE tries IS NULL")
    require(in_slots <= 20, f"{in_slots} messages have waited in a slot")

    world.cluster.tell("leader", output, 0, 1)
    world.column("SELECT idem_replay(%s)", world.name)
    world.column("SELECT idem_set_schedule(%s, '200 ms', '1 s')", world.name)
    world.cluster.published(200)


@pytest.mark.only("dotnet")
def test_an_outage_does_not_flood_the_log(world: World) -> None:
    world.cluster.require_mock()
    world.start("--status", f"--topics={world.name}")
    world.await_status("ready ")
    began = time.monotonic()
    world.cluster.tell("down")
    world.await_status("waiting_?for_?broker .*")  # once a probe has waited for five seconds
    world.await_log("rdkafka#")
    lines = len(re.findall("rdkafka#.*Connection refused", world.log()))
    minutes = 1 + (time.monotonic() - began) // 60
    require(lines <= 4 * minutes, f"the clients have logged {lines} failed connections")


def test_an_outage_costs_a_relay_no_try(world: World) -> None:
    world.settings["message.timeout.ms"] = 20_000
    world.column("SELECT idem_set_schedule(%s, '1 hour', '1 hour')", world.name)
    world.store(world.cluster.output)
    world.start("--relay")
    world.cluster.published(1)
    wait_until(lambda: not world.column("SELECT id FROM idem_outbox"), "it is deleted")
    world.cluster.tell("down")
    ids = world.column("SELECT idem_enqueue(%s, %s, '', NULL, 'k')::text"
                       " FROM generate_series(1, 5)", world.name, world.cluster.output)
    wait_until(lambda: world.column("SELECT max(failures) FROM idem_outbox") == [0],
               "the lease is given back")
    world.cluster.tell("up")
    records = [each for each in world.cluster.published(6)
               if "idem-ordering-key" in dict(each.headers())]
    expect([(each.key(), dict(each.headers())["message_id"].decode()) for each in records],
           [(b"k", each) for each in ids], "keys and ids")
