"""The consumers that make the four calls themselves, in unusual setups."""
import re
import subprocess
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from consumer import Consumers
from databases import Session, register
from pika.adapters.blocking_connection import BlockingChannel
from programs import CONSUMERS, chosen
from rabbit import publish, publish_orders
from tls_proxy import TlsProxy, make_certificate
from waiting import eventually, wait_until
from work import order_body

LANGUAGES = chosen(["ruby", "php", "java", "go"])
__test__ = bool(LANGUAGES)

SCHEMA = "inbox"
HERE = Path(__file__).parent
FAILING_SLOWLY = {
    "ruby": ["ruby", str(HERE / "slow_failures.rb")],
    "php": ["php", "-d", "disable_functions=hrtime", str(HERE / "slow_failures.php")],
}


@pytest.mark.parametrize("language", LANGUAGES)
def test_messages_are_parked_logged_and_retried_in_latin1_outside_the_search_path(
        language: str, create_database: Callable[..., Session], channel: BlockingChannel,
        start: Consumers) -> None:
    database = create_database(schema='"Our Inbox"', encoding="LATIN1")
    database.execute(f"ALTER ROLE app IN DATABASE {database.info.dbname} SET search_path = public")
    database.execute("ALTER TABLE reservation ALTER title TYPE varchar(1)")  # parks the order
    channel.queue_declare("stock", durable=True)
    publish(channel, "stock", "Müller-1", order_body(1), headers={"not in LATIN1": "€ 📚"})
    publish(channel, "stock", None, order_body(2))

    consumer = start("stock", ["env", "INBOX_SCHEMA=Our Inbox", *CONSUMERS[language], "stock"])
    eventually(lambda: consumer.log.read_bytes().count(b"needs an operator: parked"), 2)

    database.execute("ALTER TABLE reservation ALTER title TYPE text")
    database.execute("SELECT idem_replay('stock')")
    eventually(lambda: database.rows("SELECT order_id FROM reservation"), [(1,)])


def trusting(language: str, store: Path, *certificates: Path) -> str:
    """Returns the environment variable that makes a consumer trust them."""
    if language != "java":
        store.write_text("".join(each.read_text() for each in certificates))
        return f"SSL_CERT_FILE={store}"
    for each in certificates:
        subprocess.run(["keytool", "-importcert", "-noprompt", "-alias", each.name, "-file", each,
                        "-keystore", store, "-storetype", "JKS", "-storepass", "unused"],
                       check=True)
    return f"JAVA_TOOL_OPTIONS=-Djavax.net.ssl.trustStore={store}"


@pytest.mark.usefixtures("channel")
@pytest.mark.parametrize("language", LANGUAGES)
def test_it_waits_for_a_trusted_broker_and_for_its_queue(
        language: str, database: Session, directory: Path, start: Consumers) -> None:
    unknown = make_certificate(directory / "unknown", "localhost")
    misnamed = make_certificate(directory / "misnamed", "elsewhere.invalid")
    valid = make_certificate(directory / "valid", "localhost")
    with closing(TlsProxy(unknown)) as proxy:
        start("stock", ["env", trusting(language, directory / "store", misnamed, valid),
                        f"AMQP_URL=amqps://guest:guest@localhost:{proxy.server_address[1]}/%2F",
                        *CONSUMERS[language], "stock"])
        for certificate in (unknown, misnamed):
            proxy.certificate = certificate
            wait_until(lambda: proxy.accepted[proxy.certificate], "the consumer has connected")
            assert not any(proxy.accepted[certificate])

        proxy.certificate = valid
        wait_until(lambda: sum(proxy.accepted[valid]) >= 3, "it has missed its queue twice")
        orders = publish_orders("orders", 50, "stock")
        eventually(lambda: database.value("SELECT count(*) FROM reservation"), orders)
        # Not for long, because the broker would end a leaked connection when it misses heartbeats.
        wait_until(lambda: len(proxy.clients) == 1, "its earlier connections are closed", 30)


@pytest.mark.parametrize("language", chosen(FAILING_SLOWLY))
def test_an_empty_queue_ends_the_deliveries_turn_after_a_tenth(
        language: str, database: Session, channel: BlockingChannel, start: Consumers) -> None:
    """A try only pretends to take a minute, which leaves a busy machine a wide margin."""
    channel.queue_declare("stock", durable=True)
    register("stock")
    database.execute("SELECT idem_receive(id, 'stock', '') FROM unnest(ARRAY['a', 'b']) id")
    consumer = start("stock", ["env", "TIME_LIMIT=600", *FAILING_SLOWLY[language], "stock"])

    def beginnings() -> list[str]:
        return re.findall(r"a try begins at ([\d.]+) s", consumer.log.read_text())

    wait_until(lambda: len(beginnings()) >= 2, "the second try has begun")
    first, second = map(float, beginnings()[:2])
    turn = second - (first + 60)
    assert 6 <= turn < 60
