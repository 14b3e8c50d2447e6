"""Reads idempotency keys from what an operator has copied out of a provider's log."""
import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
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

    @cached_property
    def ticks(self) -> dict[str, str]:
        """Each key by the name of its tick, which stays the same if the rest of the log changes."""
        record = _digest(self.text)
        return {_digest(record + key): key for key in sorted(self.keys)}


@dataclass
class Match:
    records: list[Record]  # those that have wanted keys
    uuids: set[str]  # all that were pasted, as the runners write them
    lines: list[str]
    unread: list[str]  # the lines in which no key was recognized

    @cached_property
    def keys(self) -> set[str]:
        return {key for record in self.records for key in record.keys}

    def ticks_containing(self, text: str) -> set[str]:
        """Neither the case nor the length of a space matters."""
        wanted = _folded(text)
        return {tick for record in self.records if wanted in _folded(record.text)
                for tick in record.ticks}

    def other_readings(self) -> set[str]:
        """What may be keys of the application's own, besides those UUIDs."""
        return ({key for line in self.lines for key in _readings(line)}
                | {key for uuid in self.uuids for key in (uuid.upper(), UUID(uuid).hex)})


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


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
        self.found = Match([], set(), [], [])
        self._uuids: dict[str, set[str]] = {}
        self._others: set[str] = set()
        for key in wanted:
            if WHOLE_UUID.fullmatch(key):
                self._uuids.setdefault(_canonical(key), set()).add(key)
            else:
                self._others.add(key)

    def _wanted_among(self, uuids: set[str]) -> set[str]:
        return {key for uuid in uuids for key in self._uuids.get(uuid, ())}

    def _keys_in(self, text: str) -> set[str]:
        return self._wanted_among(_uuids_in(text))

    def _read_line(self, line: str) -> Record:
        if whole := next((key for key in _readings(line) if key in self._others), None):
            return Record(line, {whole})
        uuids = _uuids_in(line)
        self.found.uuids |= uuids
        return Record(line, self._wanted_among(uuids))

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
        self.found.records += [record for record in records if record.keys]


def match(text: str, wanted: Iterable[str]) -> Match:
    reader = _Reader(wanted)
    lines = NOISE.sub("", GAP.sub("\n", text)).splitlines()
    for part in _json_log.parts("\n".join(lines)):
        reader.read(part)
    # Identical records would share their ticks.
    reader.found.records = list({record.text: record for record in reader.found.records}.values())
    return reader.found
