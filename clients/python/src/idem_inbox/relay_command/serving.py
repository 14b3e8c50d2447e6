"""Connects each sender's relay to the broker, and runs them until a signal arrives."""
import logging
import sys
from urllib.parse import parse_qs, urlsplit

from psycopg import ProgrammingError
from psycopg.conninfo import conninfo_to_dict

from ..messages.errors import UsageError
from ..messages.log import log
from ..sources.hosting import run_together, until_signal
from .health import serve_health
from .options import Options
from .sender import SenderRelay


class OneLine(logging.Formatter):
    """A line names its error already, and a traceback would show none of the user's code."""

    def format(self, record: logging.LogRecord) -> str:
        return f"{self.formatTime(record)} {record.levelname} {record.getMessage()}"


def serve(options: Options) -> None:
    handler = logging.StreamHandler()
    handler.setFormatter(OneLine())
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    try:
        until_signal(_run_all(options))
    except (UsageError, ValueError) as error:
        sys.exit(f"idem-inbox: {error}")


async def _run_all(options: Options) -> None:
    try:
        conninfo_to_dict(options.database)
    except ProgrammingError:  # its text may quote a password
        raise UsageError("--database must be a URL, or a connection string such as"
                         " dbname=shop") from None
    for name in options.destinations or ():
        if "*" in name or "#" in name:
            log.warning("--destination %a is compared as it is, and is no pattern", name)
    relays = [SenderRelay(sender, options) for sender in options.senders]
    if options.health:
        serve_health(options.health, relays)
    await run_together(_run_one(relay, options) for relay in relays)


def _with_heartbeat(url: str) -> str:
    """No application code can block this event loop, so a silent broker may be given up early."""
    parts = urlsplit(url)
    if "heartbeat" in parse_qs(parts.query):
        return url
    return parts._replace(query=f"{parts.query}&heartbeat=5".lstrip("&")).geturl()


async def _run_one(relay: SenderRelay, options: Options) -> None:
    """Only the chosen broker's library has to be installed."""
    if isinstance(options.broker, str):
        from .. import rabbitmq

        await rabbitmq.relay_async(_with_heartbeat(options.broker), relay,
                                   exchange=options.exchange, mandatory=options.mandatory)
    else:
        from confluent_kafka import KafkaException

        from .. import kafka

        try:
            await kafka.relay_async(options.broker, relay)
        except KafkaException as error:
            raise UsageError(f"Kafka's client cannot start: {error.args[0].str()}") from None
