"""The relay's command line. This module must work without the extras' libraries."""
import argparse
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Options:
    senders: list[str]
    destinations: list[str] | None  # None for all
    broker: str | dict[str, str]  # RabbitMQ's URL, or Kafka's settings
    exchange: str
    mandatory: bool
    database: str
    schema: str | None
    concurrency: int | None
    health: tuple[str, int] | None


def declare(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("senders", nargs="+", metavar="SENDER",
                        help="a name under which messages are stored")
    wanted = parser.add_mutually_exclusive_group(required=True)
    wanted.add_argument("--destination", action="append", metavar="NAME",
                        help="publish the messages for this routing key or topic; may be repeated")
    wanted.add_argument("--all-destinations", action="store_true",
                        help="publish every message that is not marked as an effect")
    parser.add_argument("--rabbitmq", metavar="URL", help="default: AMQP_URL")
    parser.add_argument("--exchange", default="", help="default: RabbitMQ's default exchange")
    parser.add_argument("--no-mandatory", dest="mandatory", action="store_false",
                        help="drop a message that no queue takes, instead of trying it again")
    parser.add_argument("--kafka", metavar="SERVERS", help="default: KAFKA_BOOTSTRAP_SERVERS")
    parser.add_argument("--kafka-config", type=Path, metavar="FILE",
                        help="librdkafka's settings, with name=value on each line")
    parser.add_argument("--database", default="", metavar="URL",
                        help="a libpq URL or connection string (default: PGHOST, PGUSER and so on)")
    parser.add_argument("--schema", help="the inbox's schema, if the database has several inboxes")
    parser.add_argument("--concurrency", type=int, metavar="N",
                        help="how many of a sender's messages are in flight (default: 100 on"
                             " RabbitMQ, 1000 on Kafka)")
    parser.add_argument("--health", metavar="[ADDRESS:]PORT",
                        help="serve /ready, /live and /metrics: 8080 on 127.0.0.1, :8080 on all"
                             " addresses, or as in [::1]:8080")


def check(arguments: argparse.Namespace, environment: Mapping[str, str]) -> Options:
    """Raises ValueError with the remedy."""
    broker = _broker(arguments, environment)
    if (arguments.exchange or not arguments.mandatory) and not isinstance(broker, str):
        raise ValueError("--exchange and --no-mandatory apply only to RabbitMQ")
    if len(arguments.exchange.encode()) > 255:
        raise ValueError("--exchange must have at most 255 bytes")
    if any(name.startswith(("amqp://", "amqps://"))
           for name in (*arguments.senders, arguments.exchange)):
        raise ValueError("a URL is no sender or exchange; put --rabbitmq before it")
    if "" in (arguments.destination or ()):
        raise ValueError("--destination must not be empty")
    if arguments.concurrency is not None and not 1 <= arguments.concurrency <= 2000:
        raise ValueError("--concurrency must be between 1 and 2000")
    return Options(list(dict.fromkeys(arguments.senders)), arguments.destination, broker,
                   arguments.exchange, arguments.mandatory, arguments.database, arguments.schema,
                   arguments.concurrency,
                   None if arguments.health is None else _address(arguments.health))


def _broker(arguments: argparse.Namespace, environment: Mapping[str, str]) -> str | dict[str, str]:
    """A flag overrides the other broker's variable too."""
    url, servers = arguments.rabbitmq, arguments.kafka
    settings = _read_settings(arguments.kafka_config) if arguments.kafka_config else {}
    if not (url or servers or "bootstrap.servers" in settings):
        servers = environment.get("KAFKA_BOOTSTRAP_SERVERS")
        url = None if arguments.kafka_config else environment.get("AMQP_URL")
    if servers:
        settings["bootstrap.servers"] = servers
    if "@" in settings.get("bootstrap.servers", ""):  # the client would log the password
        raise ValueError("Kafka's servers must have the form host:port; put a user and a password"
                         " into the file of --kafka-config")
    if bool(url) == bool(settings):
        raise ValueError("name one broker, with --rabbitmq or --kafka, or in AMQP_URL or"
                         " KAFKA_BOOTSTRAP_SERVERS")
    return settings or str(url)


def _read_settings(path: Path) -> dict[str, str]:
    try:
        lines = path.read_text(encoding="utf-8-sig").splitlines()
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror}") from None
    settings = {}
    for number, line in enumerate(map(str.strip, lines), start=1):
        if line and not line.startswith("#"):
            name, equals, value = line.partition("=")
            if not equals:
                raise ValueError(f"line {number} of {path} must have the form name=value")
            settings[name.strip()] = value.strip()
    return settings


def _address(text: str) -> tuple[str, int]:
    """An empty host stands for all addresses."""
    match = re.fullmatch(r"(?:(\[.+\]|[^:]*):)?([0-9]+)", text)
    if not match or not 0 < int(match[2]) < 65536:
        raise ValueError("--health must be a port, or an address and a port such as :8080,"
                         " 10.0.0.5:8080 or [::1]:8080")
    return "127.0.0.1" if match[1] is None else match[1].strip("[]"), int(match[2])
