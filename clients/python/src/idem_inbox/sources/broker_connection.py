"""Turns a broker's URL into pika's parameters."""
import ssl
from ast import literal_eval
from urllib.parse import parse_qs, urlsplit

import pika

AUTHORITY_OPTIONS = ("ca_certs", "cafile", "ca_path", "capath", "ca_data", "cadata")


def broker_parameters(url: str) -> pika.URLParameters:
    """Has the broker's certificate verified. With cert_reqs 0 in ssl_options, pika decides."""
    parameters = pika.URLParameters(url)
    query = parse_qs(urlsplit(url).query)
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
