"""An amqps:// URL verifies the broker's certificate and its name."""
import os
from urllib.parse import quote

import pytest
from programs import CONSUMERS, assert_refused, consume

RIGHT_NAME = f"amqps://localhost:{os.environ['AMQPS_PORT']}/%2F"
WRONG_NAME = RIGHT_NAME.replace("localhost", "127.0.0.1")
PRIVATE_CA = {"SSL_CERT_FILE": "ca.pem", "NODE_EXTRA_CA_CERTS": "ca.pem"}
BAD_NAME = "address mismatch|does not match|NameMismatch"
BAD_AUTHORITY = "local issuer|unable to verify|ChainErrors"
PROCESSED = ("encrypted", "plain")


@pytest.mark.parametrize("language", CONSUMERS)
def test_the_right_name(language):
    assert consume(language, AMQP_URL=RIGHT_NAME, **PRIVATE_CA) in PROCESSED


@pytest.mark.parametrize("language", CONSUMERS)
def test_a_wrong_name(language):
    assert_refused(consume(language, AMQP_URL=WRONG_NAME, **PRIVATE_CA), BAD_NAME)


@pytest.mark.parametrize("language", CONSUMERS)
def test_an_unknown_authority(language):
    assert_refused(consume(language, AMQP_URL=RIGHT_NAME), BAD_AUTHORITY)


def test_python_with_options_in_the_url():
    def consume_with(url, **options):
        return consume("python", AMQP_URL=f"{url}?ssl_options={quote(repr(options))}")

    assert consume_with(RIGHT_NAME, ca_certs="ca.pem") in PROCESSED
    assert consume_with(WRONG_NAME, ca_certs="ca.pem", server_hostname="localhost") in PROCESSED
    assert consume_with(WRONG_NAME, ca_certs="other_ca.pem", cert_reqs=0) in PROCESSED
    assert_refused(consume_with(WRONG_NAME, ca_certs="ca.pem"), BAD_NAME)
    assert_refused(consume_with(RIGHT_NAME, ca_certs="other_ca.pem"), BAD_AUTHORITY)


@pytest.mark.skipif("dotnet" not in CONSUMERS, reason="there is no .NET SDK")
@pytest.mark.parametrize("setting", ["ServerName", "HostName", "AcceptablePolicyErrors"])
def test_dotnet_with_a_changed_setting(setting):
    assert consume("dotnet", AMQP_URL=WRONG_NAME, CONFIGURE=setting, **PRIVATE_CA) in PROCESSED
