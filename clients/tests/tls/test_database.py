"""libpq's variables about security.  Python uses libpq itself, and so is the reference."""
import os

import pytest
from programs import CONSUMERS, assert_refused, console, consume

VERIFIED = {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": "ca.pem"}
WRONG_NAME = {"PGHOST": "127.0.0.1"}
OTHER_CA = {"PGSSLROOTCERT": "other_ca.pem"}
NO_TLS = {"PGPORT": os.environ["PLAIN_PGPORT"]}
PASSWORD = {"PGUSER": "with_password", "PGPASSWORD": "secret"}
BAD_CERTIFICATE = "certificate|SSL handshake"

ACCEPTED = {
    "the right name": (VERIFIED, "encrypted"),
    "verify-ca, a wrong name": (VERIFIED | WRONG_NAME | {"PGSSLMODE": "verify-ca"}, "encrypted"),
    "a client certificate": (
        VERIFIED | {"PGUSER": "with_certificate", "PGSSLCERT": "with_certificate.pem",
                    "PGSSLKEY": "with_certificate.key"}, "encrypted"),
    "values that demand nothing more": (
        VERIFIED | PASSWORD | {"PGCHANNELBINDING": "prefer", "PGGSSENCMODE": "disable",
                               "PGSSLMINPROTOCOLVERSION": "TLSv1.2"}, "encrypted"),
    "disable": ({"PGSSLMODE": "disable", "PGSSLROOTCERT": "missing", "PGSSLCRL": "x"}, "plain"),
    "no variable": (NO_TLS, "plain"),
    "a Unix socket": (VERIFIED | {"PGHOST": os.environ["PGHOST"]}, "plain"),
}
REFUSED = {
    "a wrong name": (VERIFIED | WRONG_NAME, BAD_CERTIFICATE),
    "another CA": (VERIFIED | OTHER_CA, BAD_CERTIFICATE),
    "no CA": ({"PGSSLMODE": "verify-full"}, BAD_CERTIFICATE),
    "require, another CA": (OTHER_CA | {"PGSSLMODE": "require"}, BAD_CERTIFICATE),
    "a server without TLS": (VERIFIED | NO_TLS, "not support SSL|No SSL"),
    "PGREQUIRESSL": (NO_TLS | {"PGREQUIRESSL": "1"}, "not support SSL|No SSL"),
    "a misspelled mode": ({"PGSSLMODE": "verify_full"}, "verify_full"),
    "an old protocol": (VERIFIED | {"PGSSLMINPROTOCOLVERSION": "TLSv1.3"}, "protocol|handshake"),
    "no channel binding": (VERIFIED | {"PGCHANNELBINDING": "require"}, "(?i)binding|ScramSHA256"),
    "another peer": ({"PGHOST": os.environ["PGHOST"], "PGREQUIREPEER": "x"}, "(?i)requirepeer"),
}
WITHOUT_LIBPQ = [language for language in CONSUMERS if language != "python"]


@pytest.mark.parametrize("case", ACCEPTED)
@pytest.mark.parametrize("language", CONSUMERS)
def test_accepted(language, case):
    variables, transport = ACCEPTED[case]
    assert consume(language, **variables) == transport


@pytest.mark.parametrize("case", REFUSED)
@pytest.mark.parametrize("language", CONSUMERS)
def test_refused(language, case):
    variables, reason = REFUSED[case]
    assert_refused(consume(language, **variables), reason)


def test_console():
    assert console(**VERIFIED) == "started"
    for case in ("a wrong name", "another CA", "a server without TLS"):
        variables, reason = REFUSED[case]
        assert_refused(console(**variables), reason)


@pytest.mark.parametrize("language", WITHOUT_LIBPQ)
def test_what_the_driver_cannot_do_is_refused(language):
    for name, value in (("PGSSLCRL", "x"), ("PGSSLCRLDIR", "x"), ("PGSSLCERTMODE", "require")):
        assert_refused(consume(language, **VERIFIED, **{name: value}), f"{name}=")


@pytest.mark.parametrize("language", WITHOUT_LIBPQ)
def test_the_systems_authorities(language):
    system = {"PGSSLROOTCERT": "system", "SSL_CERT_FILE": "ca.pem", "NODE_EXTRA_CA_CERTS": "ca.pem"}
    assert consume(language, **system) == "encrypted"
    assert_refused(consume(language, **system, **WRONG_NAME), BAD_CERTIFICATE)


@pytest.mark.skipif("dotnet" not in CONSUMERS, reason="there is no .NET SDK")
def test_dotnet_authenticates_the_server():
    scram = {"PGREQUIREAUTH": "scram-sha-256"}
    assert consume("dotnet", **PASSWORD, **scram, PGCHANNELBINDING="require") == "encrypted"
    assert_refused(consume("dotnet", **scram), "ScramSHA256")


def test_node_keeps_the_modes_of_its_driver():
    assert consume("node", PGSSLMODE="no-verify", **WRONG_NAME) == "encrypted"
    assert_refused(consume("node", PGSSLMODE="require"), BAD_CERTIFICATE)
    assert consume("node", PGSSLROOTCERT="ca.pem", **NO_TLS) == "plain"
