"""Reads idempotency keys from what an operator has copied out of a provider's log."""
import re
from collections.abc import Iterable
from dataclasses import dataclass
from uuid import UUID

from . import _json_log
from ._unknown import RECORD_PREFIX

# The scripts in restore/ have the same pattern, for a line in lower case. Hyphens show where
# a key begins and ends. Some providers drop them, and then an escape must not pass for more digits.
KEY_IN_LOG = re.compile(
    r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|"
    r"(?:^|[^0-9a-f]|\\u00..|%..)[0-9a-f]{32}(?![0-9a-f])")
WHOLE_UUID = re.compile(r"[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE)

# A crash leaves a run of zero bytes in a log, and UTF-16 has single ones. Browsers replace them.
GAP = re.compile("[\0\ufffd]{4,}")
NOISE = re.compile("[\0\ufffd\ufeff]")


@dataclass
class Record:
    """A line of the log, or a record of a log in JSON."""

    text: str
    keys: set[str]  # the wanted ones

    def contains(self, text: str) -> bool:
        """Neither the case nor the length of a space matters. A part of a key does not count."""
        wanted, searched = _folded(text), _folded(self.text)
        if not KEY_IN_LOG.search(wanted):
            searched = KEY_IN_LOG.sub(_without_key, searched)
            for key in self.keys:
                searched = searched.replace(_folded(key), "\0")
        return wanted in searched


@dataclass
class Match:
    records: dict[str, list[Record]]  # by wanted key, in the order of the log
    lines: list[str]
    unread: list[str]  # the lines in which no key was recognized

    def other_readings(self) -> set[str]:
        """What may be keys of the application's own, besides the UUIDs as runners write them."""
        return ({key for line in self.lines for key in _readings(line)}
                | {key for line in self.lines for uuid in _uuids_in(line)
                   for key in (uuid.upper(), UUID(uuid).hex)})


def _without_key(found: re.Match[str]) -> str:
    """A match without hyphens begins with what precedes the key."""
    return ("" if WHOLE_UUID.fullmatch(found[0]) else found[0][:-32]) + "\0"


def _folded(text: str) -> str:
    return " ".join(text.casefold().split())


def _canonical(found: str) -> str:
    return str(UUID(found.replace("-", "")[-32:]))


def _readings(line: str) -> list[str]:
    """A key may be quoted as in CSV, be written as its record's id, or be part of a Message-ID."""
    bare = line.strip("\"',;").removeprefix("<").removesuffix(">").removeprefix(RECORD_PREFIX)
    return [line, bare, bare.rpartition("@")[0]]


def _uuids_in(text: str) -> set[str]:
    return set(map(_canonical, KEY_IN_LOG.findall(text.lower())))


class _Reader:
    """Finds a UUID anywhere in a line. Any other key must have the line to itself.

    Otherwise the key "250" would match every line that reports "250 OK".
    """

    def __init__(self, wanted: Iterable[str]) -> None:
        self.found = Match({}, [], [])
        self._uuids: dict[str, set[str]] = {}
        self._others: set[str] = set()
        for key in wanted:
            if WHOLE_UUID.fullmatch(key):
                self._uuids.setdefault(_canonical(key), set()).add(key)
            else:
                self._others.add(key)

    def _keys_in(self, text: str) -> set[str]:
        return {key for uuid in _uuids_in(text) for key in self._uuids.get(uuid, ())}

    def _read_line(self, line: str) -> Record:
        whole = next((key for key in _readings(line) if key in self._others), None)
        return Record(line, {whole} if whole else self._keys_in(line))

    def read(self, part: _json_log.Part) -> None:
        lines = list(filter(None, map(str.strip, part.text.splitlines())))
        records = list(map(self._read_line, lines))
        keys = {key for record in records for key in record.keys}
        self.found.lines += lines
        if not keys and not _uuids_in(part.text):
            self.found.unread += lines
        if keys and part.value is not None:
            texts = _json_log.records(part.value, lambda text: len(self._keys_in(text)))
            divided = [Record(text, self._keys_in(text)) for text in texts]
            # An effect whose key is lost here would be performed again.
            if keys <= {key for record in divided for key in record.keys}:
                records = divided
        for record in records:
            for key in sorted(record.keys):
                self.found.records.setdefault(key, []).append(record)


def _cleaned(text: str) -> str:
    return "\n".join(NOISE.sub("", GAP.sub("\n", text)).splitlines())


def uuids(text: str) -> set[str]:
    """All that were pasted, as the runners write them."""
    return _uuids_in(_cleaned(text))


def match(text: str, wanted: Iterable[str]) -> Match:
    reader = _Reader(wanted)
    for part in _json_log.parts(_cleaned(text)):
        reader.read(part)
    return reader.found
