"""The command idem-inbox."""
import argparse
import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import NoReturn

from .console import _options as console_options
from .relay_command import options as relay_options

# The extra that supplies each module.
CONSOLE_EXTRAS = dict.fromkeys(["flask", "waitress", "psycopg"], "console")
RELAY_EXTRAS = {"psycopg": "psycopg", "pika": "rabbitmq", "confluent_kafka": "kafka"}


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        """The message can quote a misplaced URL, whose password may have any character."""
        super().error(re.sub(r"(?<=:/).*@", "/...@", message, flags=re.DOTALL))


def main() -> None:
    parser = Parser(prog="idem-inbox")
    commands = parser.add_subparsers(dest="command", required=True)
    console = commands.add_parser(
        "console", help="see and settle failed messages in a browser",
        description="Serves pages on which an operator sees and settles failed messages. "
                    "They can do what the database role can.")
    console_options.declare(console)
    relay = commands.add_parser(
        "relay", help="publish outgoing messages to RabbitMQ or Kafka",
        description="Publishes the senders' outgoing messages, in order for each ordering key, "
                    "until SIGTERM or SIGINT.")
    relay_options.declare(relay)

    arguments = parser.parse_args()
    if arguments.command == "console":
        _run_console(console, arguments)
    else:
        _run_relay(relay, arguments)


def _run_console(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    try:
        options = console_options.check(arguments, os.environ)
    except ValueError as error:
        parser.error(str(error))
    with _naming_extras("console", CONSOLE_EXTRAS):
        from .console._server import serve
    serve(options)


def _run_relay(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    try:
        options = relay_options.check(arguments, os.environ)
    except ValueError as error:
        parser.error(str(error))
    with _naming_extras("relay", RELAY_EXTRAS):
        from .relay_command.serving import serve
        serve(options)


@contextmanager
def _naming_extras(command: str, extras: Mapping[str, str]) -> Iterator[None]:
    try:
        yield
    except ModuleNotFoundError as error:
        if not (extra := extras.get(error.name or "")):
            raise
        sys.exit(f"idem-inbox: the {command} needs {error.name}. Activate a virtual environment, "
                 f"and install the wheel with its extra: pip install 'FILE.whl[{extra}]'. "
                 f"In the repository, run: pip install './clients/python[{extra}]'")


if __name__ == "__main__":
    main()
