"""The console's command line. This module must work without the extra's libraries."""
import argparse
import ipaddress
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

TOKEN_VARIABLE = "IDEM_CONSOLE_TOKEN"
EXTERNAL_URL = re.compile(r"https?://(?P<host>[-\w.]+|\[[0-9a-fA-F:]+\])(:\d+)?(/[-\w.~]+)*/?",
                          re.ASCII)


@dataclass(frozen=True)
class Options:
    database: str
    schema: str | None
    address: ipaddress.IPv4Address | ipaddress.IPv6Address
    port: int
    host_names: list[str]  # what the Host header may say; the first goes into the printed URL
    token: str
    external_url: str  # without a final slash; empty if there is no proxy

    @property
    def path(self) -> str:
        return urlsplit(self.external_url).path

    @property
    def is_behind_tls(self) -> bool:
        return self.external_url.startswith("https:")


def declare(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("database", nargs="?", default="", metavar="URL",
                        help="a libpq URL or connection string (default: PGHOST, PGUSER and so on)")
    parser.add_argument("--schema", help="the inbox's schema, if the database has several inboxes")
    parser.add_argument("--listen", default="127.0.0.1", metavar="ADDRESS",
                        help="the IP address to listen on (default: %(default)s)")
    parser.add_argument("--port", type=int, default=0,
                        help="choose one for an SSH tunnel (default: any free port)")
    parser.add_argument("--allow-remote", action="append", default=[], metavar="NAME",
                        help="serve other machines, whose browsers use this host name; "
                             "needs a token of at least 20 letters and digits in "
                             f"{TOKEN_VARIABLE}, which replaces the random one in the link")
    parser.add_argument("--external-url", default="", metavar="URL",
                        help="where a proxy serves the console, such as https://ops.example/inbox; "
                             "the proxy may forward or remove the path, https makes the cookie "
                             "Secure, and the option implies --allow-remote for its host")


def _remote_names(arguments: argparse.Namespace) -> list[str]:
    names = list(arguments.allow_remote)
    if arguments.external_url:
        url = EXTERNAL_URL.fullmatch(arguments.external_url)
        if url is None:
            raise ValueError("--external-url takes a URL such as https://ops.example/inbox")
        names.append(url["host"])
    return [name.lower() for name in names]


def check(arguments: argparse.Namespace, environment: Mapping[str, str]) -> Options:
    """Raises ValueError for options that would expose the console by accident."""
    address = ipaddress.ip_address(arguments.listen)
    token = environment.get(TOKEN_VARIABLE)
    names = _remote_names(arguments)
    if not 0 <= arguments.port <= 65535:
        raise ValueError("the port must be between 0 and 65535")
    if not address.is_loopback and not names:
        raise ValueError(f"{address} is not a loopback address; use an SSH tunnel, or pass "
                         f"--allow-remote NAME and set {TOKEN_VARIABLE}")
    if names and token is None:
        option = "--external-url" if arguments.external_url else "--allow-remote"
        raise ValueError(f"{option} needs a token in {TOKEN_VARIABLE}")
    if token is not None and not re.fullmatch(r"[A-Za-z0-9_-]{20,}", token):
        raise ValueError(f"{TOKEN_VARIABLE} must be at least 20 letters, digits, hyphens or "
                         "underscores")
    for name in arguments.allow_remote:
        if not name or "/" in name or (":" in name and not name.endswith("]")):
            raise ValueError(f"--allow-remote takes a host name without a scheme or port: {name}")

    own_name = f"[{address}]" if address.version == 6 else str(address)
    return Options(arguments.database, arguments.schema, address, arguments.port,
                   [*names, own_name, "localhost", "127.0.0.1", "[::1]"],
                   token or secrets.token_urlsafe(24), arguments.external_url.rstrip("/"))
