"""Divides a provider's log in JSON into its records, however it is spread over lines."""
import json
import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

# A list of bare keys is read line by line, like any other text.
START = re.compile(r'[ \t]*(?=\{\s*"|\[\s*[{\[])')
# Text after a value may say that the call was refused, so such a line stays whole.
END = re.compile(r"[ \t,]*(?:\n|\Z|(?=\{))")

CountKeys = Callable[[str], int]


class Part(NamedTuple):
    text: str
    value: object  # None if the text is one line, and not JSON


def _refuse_repeated_names(members: list[tuple[str, object]]) -> dict[str, object]:
    """Parsing would drop one of the values."""
    if len(found := dict(members)) < len(members):
        raise ValueError("a name is repeated")
    return found


_DECODER = json.JSONDecoder(object_pairs_hook=_refuse_repeated_names)


def _value_at(text: str, position: int) -> Part | None:
    if start := START.match(text, position):
        try:
            value, length = _DECODER.raw_decode(text, start.end())
        except (ValueError, RecursionError):
            return None
        if end := END.match(text, length):
            return Part(text[position:end.end()], value)
    return None


def parts(text: str) -> Iterator[Part]:
    """The JSON values that begin a line, and the lines between them."""
    position = 0
    while position < len(text):
        line_end = text.find("\n", position) + 1 or len(text)
        part = _value_at(text, position) or Part(text[position:line_end], None)
        position += len(part.text)
        yield part


def _as_text(value: object) -> str:
    """An escape can stand for half a character, which no page can hold."""
    return json.dumps(value, ensure_ascii=False).encode(errors="replace").decode()


def _divide(value: object, count_keys: CountKeys) -> Iterator[object]:
    if isinstance(value, list) and any(isinstance(each, dict | list) for each in value):
        for element in value:
            keys = count_keys(_as_text(element))
            if keys > 1:
                yield from _divide(element, count_keys)
            elif keys:
                yield element
    elif isinstance(value, dict) and any(map(count_keys, value)):
        yield from ({name: member} for name, member in value.items())
    elif isinstance(value, dict):
        holders = [name for name, member in value.items() if count_keys(_as_text(member))]
        if len(holders) > 1 and not all(isinstance(value[name], list) for name in holders):
            yield value
            return
        for holder in holders:
            for record in _divide(value[holder], count_keys):
                yield {name: record if name == holder else member for name, member in value.items()
                       if name == holder or name not in holders}
    else:
        yield value


def records(value: object, count_keys: CountKeys) -> list[str]:
    """Each element of the outermost list that has a key, with the members around that list.

    So {"to": "a", "calls": [{"key": K}, {"key": L}]} has the records {"to": "a", "calls": {"key":
    K}} and the same with L. The list may be that of one call's headers, whose status is beside it.
    """
    try:
        return [_as_text(record) for record in _divide(value, count_keys)]
    except RecursionError:
        return []
