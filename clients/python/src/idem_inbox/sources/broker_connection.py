"""Turns a broker's URL into pika's parameters."""
import re
import ssl
from ast import literal_eval
from urllib.parse import parse_qs, urlsplit

import pika

AUTHORITY_OPTIONS = ("ca_certs", "cafile", "ca_path", "capath", "ca_data", "cadata")
# At a larger body, pika 1.5 closes the connection, which costs each prefetched message a delivery.
BODY_LIMIT = "max_inbound_message_body_size"
LARGEST_BODY = 512 * 2**20  # that RabbitMQ and pika allow
# In amqp://app:7/rest@host, the beginning of a password would be taken for a port, and logged.
SPLIT_PASSWORD = re.compile(r"amqps?://[^/?#@]*:\d{0,2}[/?#].*@")


def broker_parameters(url: str) -> pika.URLParameters:
    """Its errors do not quote the URL. Those of pika can show a part of a password."""
    if not url.startswith(("amqp://", "amqps://")):
        raise ValueError("the broker's URL must begin with amqp:// or amqps://")
    if not SPLIT_PASSWORD.match(url):
        try:
            return _parse(url)
        except Exception as error:
            if isinstance(error, OSError):  # from a file that ssl_options names
                raise
    raise ValueError("the broker's URL is not valid; check its port and its options, and"
                     " percent-encode special characters in the password, as in %2F for /")


def _parse(url: str) -> pika.URLParameters:
    """Has the broker's certificate verified. With cert_reqs 0 in ssl_options, pika decides."""
    parameters = pika.URLParameters(url)
    query = parse_qs(urlsplit(url).query)
    if hasattr(parameters, BODY_LIMIT) and BODY_LIMIT not in query:
        setattr(parameters, BODY_LIMIT, LARGEST_BODY)
    if parameters.ssl_options is None or "ssl_options" not in query:
        return parameters

    # With any ssl_options, even a CA's file, pika 1.2 builds a context that verifies nothing.
    options = literal_eval(query["ssl_options"][0])
    if options.get("cert_reqs") != ssl.CERT_NONE:
        context = parameters.ssl_options.context
        context.verify_mode = ssl.CERT_REQUIRED
        context.check_hostname = True
        if not any(options.get(name) for name in AUTHORITY_OPTIONS):
            context.load_default_certs()
    return parameters
