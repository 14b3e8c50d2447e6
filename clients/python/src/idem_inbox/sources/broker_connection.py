"""Turns a broker's URL into pika's parameters."""
import ssl
from ast import literal_eval
from urllib.parse import parse_qs, urlsplit

import pika

AUTHORITY_OPTIONS = ("ca_certs", "cafile", "ca_path", "capath", "ca_data", "cadata")
# At a larger body, pika 1.5 closes the connection, which costs each prefetched message a delivery.
BODY_LIMIT = "max_inbound_message_body_size"
LARGEST_BODY = 512 * 2**20  # that RabbitMQ and pika allow


def broker_parameters(url: str) -> pika.URLParameters:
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
