"""Connects each sender's relay to the broker, and runs them until a signal arrives."""
import logging
import sys
from collections.abc import Awaitable, Callable

from psycopg import ProgrammingError
from psycopg.conninfo import conninfo_to_dict

from ..messages.errors import UsageError
from ..messages.log import log
from ..sources.hosting import Calls, run_together, until_signal
from .health import serve_health
from .options import Options
from .sender import SenderRelay

HEARTBEAT_SECONDS = 5

Run = Callable[[SenderRelay], Awaitable[None]]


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
    # Only the chosen broker's library has to be installed.
    broker = options.broker
    run = _for_rabbitmq(broker, options) if isinstance(broker, str) else _for_kafka(broker)
    for name in options.destinations or ():
        if "*" in name or "#" in name:
            log.warning("--destination %a is compared as it is, and is no pattern", name)
        elif "," in name:
            log.warning("--destination %a is one name; repeat the flag for several", name)
    relays = [SenderRelay(sender, options) for sender in options.senders]
    if options.health:
        serve_health(options.health, relays)
    await run_together(map(run, relays))


def _for_rabbitmq(url: str, options: Options) -> Run:
    from ..sources.amqp_publisher import Publisher
    from ..sources.broker_connection import broker_parameters

    try:
        parameters = broker_parameters(url)
    except OSError as error:
        raise UsageError(f"cannot load a file that the broker's URL names: {error}") from None
    # No application code can block this event loop, so a silent broker may be given up early.
    if parameters.heartbeat is None:
        parameters.heartbeat = HEARTBEAT_SECONDS
    return lambda relay: Publisher(parameters, options.exchange, options.mandatory, Calls(relay),
                                   awaits_exchange=True).run_relay()


def _for_kafka(settings: dict[str, str]) -> Run:
    from confluent_kafka import KafkaException

    from .. import kafka

    async def run(relay: SenderRelay) -> None:
        try:
            await kafka.relay_async(settings, relay)
        except KafkaException as error:
            raise UsageError(f"Kafka's client cannot start: {error.args[0].str()}") from None

    return run
