"""What the consumer takes from the broker and gives to it, and the URLs that it accepts."""
import asyncio
import os
import ssl
import subprocess
from contextlib import closing, suppress
from urllib.parse import quote, urlsplit

import pika
import pytest
from idem_inbox import UsageError
from idem_inbox.psycopg import Runner
from idem_inbox.rabbitmq import consume, consume_async
from support import ignore, until

URL = os.environ["AMQP_URL"]


@pytest.fixture
def channel(world):
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        made = connection.channel()
        made.confirm_delivery()
        made.queue_declare(world.name, durable=True)
        yield made


def put(channel, world, name, **properties):
    channel.basic_publish("", world.name, b"\xff",
                          pika.BasicProperties(message_id=name, **properties))


async def consume_until(condition, *arguments, **options):
    consuming = asyncio.create_task(consume_async(*arguments, **options))
    await asyncio.to_thread(until, lambda: consuming.done() or condition())
    consuming.cancel()
    with pytest.raises(asyncio.CancelledError):
        await consuming


def test_a_retry_sees_only_the_senders_headers(world, channel):
    seen = []

    async def handler(_tx, message):
        seen.append(message.headers)
        assert message.try_number == 2

    world.sql("SELECT idem_set_schedule('$name', '10 ms')")
    put(channel, world, "a", headers={"a": 1}, type="placed", timestamp=2 ** 62, reply_to=b"\xff")
    asyncio.run(consume_until(lambda: len(seen) == 2, URL, world.name, handler))
    assert seen == [{"a": 1}] * 2


def test_mistakes_reach_the_caller_unwrapped(world):
    with pytest.raises(UsageError):
        consume(URL, world.name, ignore, schema="missing")
    with pytest.raises(UsageError):
        consume(URL, world.name, Runner("", world.name, ignore), slots=2)
    with pytest.raises(ValueError, match="queue"):
        consume(URL, "", ignore)


async def forward_to_broker(from_client, to_client):
    async def copy(reader, writer):
        with closing(writer), suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)

    from_broker, to_broker = await asyncio.open_connection("127.0.0.1", urlsplit(URL).port)
    await asyncio.gather(copy(from_client, to_broker), copy(from_broker, to_client))


@pytest.mark.parametrize(("host", "options"), [
    ("localhost", None),
    ("localhost", {"ca_certs": "own.pem"}),
    ("localhost", {"ca_certs": "own.pem", "certfile": "own.pem", "keyfile": "own.key"}),
    ("127.0.0.1", {"cafile": "own.pem", "server_hostname": "localhost"}),
    pytest.param("127.0.0.1", {"ca_certs": "own.pem", "cert_reqs": 0}, marks=pytest.mark.skipif(
        not pika.__version__.startswith("1.2."), reason="a current pika always verifies")),
], ids=["system", "authority", "client", "name", "unverified"])
def test_tls_urls(world, channel, tmp_path, monkeypatch, host, options):
    monkeypatch.chdir(tmp_path)
    subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
                   " -subj /CN=localhost -addext subjectAltName=DNS:localhost"
                   " -keyout own.key -out own.pem".split(), check=True, capture_output=True)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="own.pem")
    context.load_cert_chain("own.pem", "own.key")
    if options is None:
        monkeypatch.setenv("SSL_CERT_FILE", "own.pem")
    elif "certfile" in options:
        context.verify_mode = ssl.CERT_REQUIRED

    async def main():
        async with await asyncio.start_server(forward_to_broker, "127.0.0.1", ssl=context) as proxy:
            url = f"amqps://{host}:{proxy.sockets[0].getsockname()[1]}/%2F"
            if options:
                url += f"?ssl_options={quote(repr(options))}"
            await consume_until(world.done, url, world.name, world.work)

    put(channel, world, "a")
    asyncio.run(main())
    assert world.done() == ["a"]
