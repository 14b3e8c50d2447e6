"""Reads idempotency keys from what an operator has copied out of a provider's log."""
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cached_property
from uuid import UUID

from ._unknown import RECORD_PREFIX

# The scripts in tools/restore/ have the same pattern, for a line in lower case. Hyphens show where
# a key begins and ends. Some providers drop them, and then an escape must not pass for more digits.
KEY_IN_LOG = re.compile(
    r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|"
    r"(?:^|[^0-9a-f]|\\u00..|%..)[0-9a-f]{32}(?![0-9a-f])")
WHOLE_UUID = re.compile(r"[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE)

# A crash leaves a run of zero bytes in a log, and UTF-16 has single ones. Browsers replace them.
GAP = re.compile("[\0\ufffd]{4,}")
NOISE = re.compile("[\0\ufffd\ufeff]")


@dataclass
class MatchedLine:
    number: int  # among the lines that are not empty
    text: str
    keys: set[str]


@dataclass
class Match:
    matched: list[MatchedLine]  # the lines that have wanted keys
    omitted: list[MatchedLine]  # those that the operator has left out
    uuids: set[str]  # all that were pasted, as the runners write them
    lines: list[str]
    unread: list[str]  # the lines in which no key was recognized

    @cached_property
    def keys(self) -> set[str]:
        """Those of the wanted keys that count as accepted."""
        return {key for line in self.matched for key in line.keys}

    def other_readings(self) -> set[str]:
        """What may be keys of the application's own, besides those UUIDs."""
        return ({key for line in self.lines for key in _readings(line)}
                | {key for uuid in self.uuids for key in (uuid.upper(), UUID(uuid).hex)})


def _canonical(found: str) -> str:
    return str(UUID(found.replace("-", "")[-32:]))


def _readings(line: str) -> list[str]:
    """A key may be quoted as in CSV, be written as its record's id, or be part of a Message-ID."""
    bare = line.strip("\"',;").removeprefix("<").removesuffix(">").removeprefix(RECORD_PREFIX)
    return [line, bare, bare.rpartition("@")[0]]


def match(text: str, wanted: Iterable[str], omitted: Collection[int] = ()) -> Match:
    """Finds a UUID anywhere in a line. Any other key must have the line to itself.

    Otherwise the key "250" would match every line that reports "250 OK".
    """
    uuids: dict[str, set[str]] = {}
    others = set()
    for key in wanted:
        if WHOLE_UUID.fullmatch(key):
            uuids.setdefault(_canonical(key), set()).add(key)
        else:
            others.add(key)

    lines = list(filter(None, map(str.strip, NOISE.sub("", GAP.sub("\n", text)).splitlines())))
    found = Match([], [], set(), lines, [])
    for number, line in enumerate(lines, 1):
        keys: set[str] = set()
        if whole := next((key for key in _readings(line) if key in others), None):
            keys.add(whole)
        elif pasted := set(map(_canonical, KEY_IN_LOG.findall(line.lower()))):
            found.uuids |= pasted
            keys.update(key for uuid in pasted for key in uuids.get(uuid, ()))
        else:
            found.unread.append(line)
        if keys:
            kind = found.omitted if number in omitted else found.matched
            kind.append(MatchedLine(number, line, keys))
    return found
