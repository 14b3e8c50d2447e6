"""A message's stored bodies and headers, and the ways to show them."""
import base64
import codecs
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from ..messages.headers import BYTES, PROPERTIES, SEND
from ._database import Database, Row

LARGEST_SHOWN = 128 * 1024
LARGEST_IN_HEX = 4 * 1024
# The packages' notes about a message, such as "$idem_text", are stored among its headers.
MARKER_PREFIX = "$idem_"
CONTROL_CHARACTER = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")
JSON_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}\[\],:]|[^\s{}\[\],:"]+')

OF_MESSAGE = """message_id = %(id)s
    AND consumer_id = (SELECT consumer_id FROM idem_consumer WHERE name = %(consumer)s)"""

# A letter and its earlier contents, mismatches, and the outgoing messages of its handler.
# What an operator most likely wants to see comes first.
CONTENTS = f"""
    SELECT 'letter ' || superseded AS name, superseded::text AS label,
           CASE WHEN superseded > 0 THEN 'earlier' ELSE 'letter' END AS kind,
           settled_at IS NOT NULL AS is_closed, last_at AS since,
           reason AS error, headers, body, payload
    FROM idem_letter WHERE {OF_MESSAGE}
    UNION ALL
    SELECT 'mismatch ' || encode(fingerprint, 'hex'), NULL,
           CASE fingerprint WHEN '' THEN 'letter' ELSE 'mismatch' END,
           dismissed_at IS NOT NULL, first_at,
           delivered_to ->> 'reason', delivered_to -> 'headers', NULL, delivered_to -> 'payload'
    FROM idem_quarantine WHERE {OF_MESSAGE}
    UNION ALL
    SELECT 'unsent ' || id, destination, 'unsent', false, stored_at, error, headers, body, NULL
    FROM idem_outbox WHERE {OF_MESSAGE}"""

# The limit is for each kind, so that many mismatches cannot hide an outgoing message.
LIST = f"""
    SELECT name, kind, label, is_closed
    FROM (SELECT name, kind, label, is_closed, since,
                 row_number() OVER (PARTITION BY kind ORDER BY is_closed, since, name) AS place
          FROM ({CONTENTS}) c) numbered
    WHERE place <= 30 OR name = %(wanted)s
    ORDER BY is_closed, kind = 'earlier', kind, place"""

# A payload that is not text is a body in the escape format. Header values stay JSON text,
# so that no number is rounded on its way through Python.
LOAD = f"""
    SELECT error, octet_length(bytes) AS size, substr(bytes, 1, %(limit)s) AS body,
           (SELECT json_object_agg(key, value::text)
            FROM jsonb_each(CASE jsonb_typeof(headers) WHEN 'object' THEN headers END)) AS headers
    FROM (SELECT error, headers,
                 coalesce(body, convert_to(idem_body_text(NULL, payload), 'UTF8'),
                          decode(payload ->> 0, 'escape')) AS bytes
          FROM ({CONTENTS}) c WHERE name = %(name)s LIMIT 1) chosen"""


@dataclass
class Content:
    name: str
    error: str | None
    size: int
    body: bytes | None  # the first part of it, if load() was given a limit
    headers: dict[str, str]  # the values are JSON text
    markers: dict[str, str]

    def text(self) -> str | None:
        """None unless the body is text in UTF-8. A cut may fall inside a character."""
        body = self.body or b""
        try:
            text = codecs.getincrementaldecoder("utf-8")().decode(body, len(body) == self.size)
        except UnicodeDecodeError:
            return None
        return None if "\0" in text else text

    def formats(self) -> list[str]:
        """The formats that suit the body, best first."""
        text = self.text()
        if text is None:
            return ["hex"]
        if CONTROL_CHARACTER.search(text):
            return ["hex", "text"]
        return ["json", "text", "hex"] if _is_json(text) else ["text", "hex"]

    def show(self, format: str) -> tuple[str, int]:
        """Returns the body in one of its formats, and how many of its bytes that covers."""
        body, text = self.body or b"", self.text() or ""
        if format == "hex":
            return _hex_dump(body[:LARGEST_IN_HEX]), min(len(body), LARGEST_IN_HEX)
        return _indent_json(text) if format == "json" else text, len(body)

    def header_rows(self) -> Iterator[tuple[str, str, str]]:
        """Yields each header's name, its value, and a remark on how that is shown."""
        for name, stored in self.headers.items():
            yield name, *_readable(stored)

    def property_rows(self) -> Iterator[tuple[str, str, str]]:
        """The same for the properties of an incoming or an outgoing message."""
        for marker in (PROPERTIES, SEND):
            for name, value in sorted(_members(self.markers.get(marker, "{}")).items()):
                shown = _moment(value) if name == "timestamp" else value
                yield name.replace("_", " "), *_readable(json.dumps(shown, ensure_ascii=False))


def list_some(database: Database, key: dict[str, str], wanted: str | None = None) -> list[Row]:
    """The first contents of each kind, and the one with the wanted name."""
    return database.rows(LIST, **key, wanted=wanted)


def load(database: Database, key: dict[str, str], name: str,
         limit: int = 2 ** 30) -> Content | None:
    row = database.row(LOAD, **key, name=name, limit=limit)
    if row is None:
        return None
    content = Content(name, row.error, row.size or 0, row.body, {}, {})
    for header, value in (row.headers or {}).items():
        (content.markers if header.startswith(MARKER_PREFIX) else content.headers)[header] = value
    return content


def _members(stored: str) -> dict[str, object]:
    """Any program can store a marker, so it need not be an object."""
    try:
        value = json.loads(stored)
    except (ValueError, RecursionError):
        return {}
    return value if isinstance(value, dict) else {}


def _moment(milliseconds: object) -> object:
    if not isinstance(milliseconds, int):
        return milliseconds
    try:
        moment = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=milliseconds)
    except OverflowError:
        return milliseconds
    return moment.isoformat(" ", "milliseconds").replace("+00:00", " UTC")


def _readable(stored: str) -> tuple[str, str]:
    if stored.startswith('"'):
        return json.loads(stored), ""
    if found := re.fullmatch(rf'{{"{re.escape(BYTES)}": "([A-Za-z0-9+/=]*)"}}', stored):
        try:
            value = base64.b64decode(found[1], validate=True)
        except ValueError:
            return stored, ""
        text = value.decode(errors="replace")
        if "\ufffd" in text or CONTROL_CHARACTER.search(text):
            return value.hex(" "), "bytes, in hex"
        return text, "bytes"
    return stored, ""


def _is_json(text: str) -> bool:
    try:
        json.loads(text, parse_int=str)
    except (ValueError, RecursionError):
        return False
    return True


def _indent_json(text: str) -> str:
    """Changes only white space. Parsing and printing would round numbers and drop repeated keys."""
    pieces = []
    depth = 0
    for token in JSON_TOKEN.findall(text):
        depth += (token in ("{", "[")) - (token in ("}", "]"))
        new_line = "\n" + "  " * min(depth, 20)
        if token in ("{", "[", ","):
            pieces.append(token + new_line)
        elif token in ("}", "]"):
            pieces.append(new_line + token)
        else:
            pieces.append(": " if token == ":" else token)
    return "".join(pieces)


def _hex_dump(body: bytes) -> str:
    lines = []
    for offset in range(0, len(body), 16):
        part = body[offset:offset + 16]
        letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        lines.append(f"{offset:04x}  {part.hex(' '):47}  {letters}")
    return "\n".join(lines)
