"""The inputs, each of which can have any number of parts."""

import json
import uuid
from collections.abc import Callable
from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Input:
    """A kind of input.  `make` takes a number of parts, and `parts` is the ordinary number."""

    name: str
    parts: int
    type: str
    make: Callable[[int], str]


def _prose(lines: int) -> str:
    return "".join(f'größe "{i:08}"\tpath\\\n' for i in range(lines))


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def _hex(data: bytes) -> str:
    return "\\x" + data.hex()


def _ids(count: int) -> list[uuid.UUID]:
    return [uuid.uuid5(uuid.NAMESPACE_OID, str(i)) for i in range(count)]


# Moving a list in memory takes so few instructions that doing so for each of its
# elements, as jsonb_path_query() does, shows only with this many numbers.
NUMBERS = Input(
    "numbers", 2000, "jsonb", lambda n: _json({"readings": [10000 + i % 1000 for i in range(n)]})
)
LONG_NUMBERS = Input("long numbers", 100, "jsonb", lambda n: "[" + ",".join(["1e400"] * n) + "]")
KEYS = Input("keys", 200, "jsonb", lambda n: _json({f"key-{i}": "value" for i in range(n)}))
NESTING = Input("nesting", 90, "jsonb", lambda n: '{"price": 9.99, "next": ' * n + "null" + "}" * n)
STRING = Input("string", 200, "jsonb", lambda n: _json({"text": _prose(n)}))
TEXT = Input("text body", 200, "bytea", lambda n: _hex(_prose(n).encode()))
BINARY = Input(
    "binary body", 300, "bytea", lambda n: _hex(b"".join(each.bytes for each in _ids(n)))
)
IDS = Input("ids", 50, "text[]", lambda n: "{" + ",".join(map(str, _ids(n))) + "}")
CONSUMERS = replace(IDS, name="consumers", parts=30)

JSON = (NUMBERS, KEYS, NESTING, STRING)
# A portable fingerprint costs so much per number that it would hide such a move anyway.
SHORT_JSON = (replace(NUMBERS, parts=200), KEYS, NESTING, STRING)
BODIES = (TEXT, BINARY)
