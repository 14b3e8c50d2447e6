"""The console and both scripts that read a provider's log find the same keys in it."""
import pytest
from consoles import TOP, sql
from test_unknown_effects import confirm, interrupt, key, last_step, numbers_in, run_script

pytestmark = pytest.mark.one_edition

POSTFIX = "Jan 31 14:05:01 mx postfix/cleanup[250]: 4F2A1: message-id=<{}@shop.example>"
TABLE = 'An;Message-ID\r\nZoë;"<{0}@shop.example>"\r\n上田;"<{1}@shop.example>"\r\n'

# Each makes a log from the keys of two accepted calls.
LOGS = {
    "JSON with escaped brackets": lambda *keys: b"".join(
        b'{"smtp-id":"\\u003c%s@shop.example\\u003e"}\n' % each.encode() for each in keys),
    "escapes before keys without hyphens": lambda first, second: (
        f'"\\u003C{first}@shop.example"\n/sent?id=%3C{second}%40shop'.replace("-", "").encode()),
    "a mail server's log after a crash": lambda first, second: (
        POSTFIX.format(first).encode()[:-14] + bytes(4096) + POSTFIX.format(second).encode()
        + b"\nJan 31 14:05:02 mx postfix/smtp[251]: 4F2A1: to=<zo\xeb@example.org>, status=sent\n"),
    "a line that runs into the next": lambda first, second: (
        f"id={first}2030-01-31 14:05 started\nid={second}\n".encode()),
    "Notepad": lambda *keys: TABLE.format(*keys).encode("utf-8-sig"),
    "PowerShell": lambda *keys: TABLE.format(*keys).encode("utf-16"),
    "UTF-16 without a mark": lambda *keys: TABLE.format(*keys).encode("utf-16-be"),
    "PowerShell appends to UTF-8": lambda first, second: (
        f"{first}\r\n".encode() + f"{second}\r\n".encode("utf-16-le")),
    "a spreadsheet's CSV": lambda *keys: TABLE.format(*keys).upper().encode("cp1252", "replace"),
    "a spreadsheet's CSV for the Mac": lambda *keys: (
        TABLE.format(*keys).replace("\n", "").encode("mac-roman", "replace")),
}


def use_console(operator, log):
    content = log.read_bytes()
    text = content.decode("utf-16" if content.startswith(b"\xff\xfe") else "utf-8", "replace")
    confirm(operator, last_step(operator, {"keys": text}))


def use_carry_over(_, log):
    assert run_script("carry_over", provider_keys=log, consumer="shop") == ""


def use_settle(_, log):
    warnings = run_script("settle", provider_keys=log, consumer="shop", effect="email", apply="yes")
    assert ("has a gap at line 1" in warnings) == (bytes(4096) in log.read_bytes())


@pytest.mark.parametrize("use", [use_console, use_carry_over, use_settle])
def test_the_accepted_calls_are_recorded_as_done(operator, tmp_path, use):
    interrupt(0, 2 * len(LOGS))
    for number, (name, make) in enumerate(LOGS.items()):
        (tmp_path / "provider.log").write_bytes(make(key(2 * number), key(2 * number + 1)))
        use(operator, tmp_path / "provider.log")
        assert numbers_in("completed") == list(range(2 * number + 2)), name
    assert sql("SELECT message_id FROM idem_outbox WHERE destination = 'email'") == [
        (f"email-{2 * len(LOGS)}",)]


def test_the_three_have_the_same_pattern():
    def reader(script):
        text = (TOP / f"restore/idem_inbox_{script}.sql").read_text()
        return text[text.index("CREATE FUNCTION pg_temp.read_log"):].partition("END $$")[0]

    source = (TOP / "clients/python/src/idem_inbox/console/_pasted_keys.py").read_text()
    pattern = "".join(source.partition("KEY_IN_LOG = ")[2].partition('")\n')[0].split('"')[1::2])
    assert reader("carry_over") == reader("settle") and f"'{pattern}';" in reader("settle")
