"""The command idem-inbox."""
import argparse
import os
import sys

from .console import _options

EXTRA = {"flask", "waitress", "psycopg"}


def main() -> None:
    parser = argparse.ArgumentParser(prog="idem-inbox")
    commands = parser.add_subparsers(dest="command", required=True)
    console = commands.add_parser(
        "console", help="see and settle failed messages in a browser",
        description="Serves pages on which an operator sees and settles failed messages. "
                    "They can do what the database role can.")
    _options.declare(console)
    try:
        options = _options.check(parser.parse_args(), os.environ)
    except ValueError as error:
        console.error(str(error))

    try:
        from .console._server import serve
    except ModuleNotFoundError as error:
        if error.name not in EXTRA:
            raise
        sys.exit(f"idem-inbox: the console needs {error.name}. Activate a virtual environment, "
                 "and run this in the repository: pip install './clients/python[console]'")
    serve(options)


if __name__ == "__main__":
    main()
