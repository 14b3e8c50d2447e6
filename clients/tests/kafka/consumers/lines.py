"""The lines of JSON that a handler and the suite exchange."""
import json
from base64 import b64decode, b64encode

BYTES = "$idem_bytes"


def encode(value):
    text = json.dumps(value, default=lambda data: {BYTES: b64encode(data).decode()})
    return text.encode() + b"\n"


def decode(line):
    return json.loads(
        line, object_hook=lambda value: b64decode(value[BYTES]) if BYTES in value else value)
