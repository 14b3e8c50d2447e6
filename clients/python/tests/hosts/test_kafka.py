"""A recent Kafka client in an application's event loop, while its services are away."""
import asyncio
import logging
import socket
import threading

import pytest

CLIENTS_PATIENCE = 10  # seconds for which its constructor waits for a token


@pytest.fixture
def settings(require):
    require("confluent_kafka")
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        yield {"bootstrap.servers": f"127.0.0.1:{refusing.getsockname()[1]}", "group.id": "orders"}


def test_the_start_waits_for_a_token_outside_the_loop(settings, inbox_database, caplog):
    from idem_inbox.kafka import consume_async

    threads = set()

    def fetch_token(_):
        threads.add(threading.current_thread())
        raise ConnectionError("the token service is away")

    async def host():
        consuming = asyncio.create_task(consume_async(
            settings | {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER",
                        "oauth_cb": fetch_token}, "orders", lambda tx, message: None))
        ended, _ = await asyncio.wait([consuming], timeout=CLIENTS_PATIENCE + 3)
        assert not ended
        consuming.cancel()
        await asyncio.wait([consuming])

    asyncio.run(host())
    assert threads and threading.main_thread() not in threads
    assert "the token service is away" in caplog.text


def test_repeated_failures_to_connect_are_one_warning(settings, caplog):
    """The lines are imitated, because the client that is installed does not repeat them."""
    from idem_inbox.sources.kafka_settings import consumer_settings

    caplog.set_level(logging.INFO, "idem_inbox")
    logger = consumer_settings(settings)["logger"]
    for facility in ["FAIL"] * 100 + ["FATAL"]:
        logger.log(logging.ERROR, "%s [%s] %s", facility, "rdkafka#consumer-1", "refused")
    assert [record.levelname for record in caplog.records] == ["WARNING", "ERROR"]
