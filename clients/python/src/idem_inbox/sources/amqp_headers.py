"""Reads and writes the header values that pika gets wrong, on our own connections only.

Depending on its version, pika drops the connection at a timestamp beyond the year 9999, discards a
message with deeply nested tables, cuts off fractions, mistakes the sign of some integers, and
cannot write a float. All other values are left to it.
"""
import struct
from copy import copy
from functools import cached_property
from typing import Any

import pika
import pika.data
import pika.frame

# Frame type, channel, payload size, class, weight and body size. The properties follow.
HEADER_FRAME = struct.Struct(">BHIHHQ")
NUMBERS = {b"b": ">b", b"B": ">B", b"l": ">q", b"f": ">f", b"d": ">d"}
EMPTY_TABLE = bytes(4)
DEEPEST = 100


def _end_of_sized(data: bytes, start: int) -> int:
    return start + 4 + int.from_bytes(data[start:start + 4], "big")


def _sized(data: bytes) -> bytes:
    return len(data).to_bytes(4, "big") + data


def _split(properties: bytes) -> tuple[bytes, bytes, bytes]:
    """Returns what precedes the table of headers, that table with its size, and what follows."""
    flags, start = int.from_bytes(properties[:2], "big"), 2
    for flag in pika.BasicProperties.FLAG_CONTENT_TYPE, pika.BasicProperties.FLAG_CONTENT_ENCODING:
        if flags & flag:
            start += 1 + properties[start]
    end = _end_of_sized(properties, start) if flags & pika.BasicProperties.FLAG_HEADERS else start
    return properties[:start], properties[start:end], properties[end:]


def _read_table(data: bytes, depth: int) -> dict[Any, object]:
    table, offset = {}, 0
    while offset < len(data):
        name, offset = pika.data.decode_short_string(data, offset)
        table[name], offset = _read_value(data, offset, depth)
    return table


def _read_array(data: bytes, depth: int) -> list[object]:
    items, offset = [], 0
    while offset < len(data):
        item, offset = _read_value(data, offset, depth)
        items.append(item)
    return items


def _read_value(data: bytes, offset: int, depth: int) -> tuple[object, int]:
    """Returns the value and the offset after it."""
    kind, start = data[offset:offset + 1], offset + 1
    if layout := NUMBERS.get(kind):
        [number] = struct.unpack_from(layout, data, start)
        # Handlers may rely on pika's int for a whole number, whatever its type in AMQP.
        is_whole = float(number).is_integer()
        return int(number) if is_whole else number, start + struct.calcsize(layout)
    if kind in (b"F", b"A"):
        end = _end_of_sized(data, start)
        content = data[start + 4:end]
        if depth == DEEPEST:
            return content, end
        return (_read_table if kind == b"F" else _read_array)(content, depth + 1), end
    try:
        value, end = pika.data.decode_value(data, offset)
    except (ValueError, OverflowError, OSError):  # a timestamp that no datetime can hold
        return int.from_bytes(data[start:start + 8], "big"), start + 8
    return value, end


def _write_table(table: dict[str, object]) -> bytes:
    pieces: list[bytes] = []
    for name, value in table.items():
        pika.data.encode_short_string(pieces, name)
        pieces.append(_write_value(value))
    return _sized(b"".join(pieces))


def _write_value(value: object) -> bytes:
    if isinstance(value, float):
        return struct.pack(">cd", b"d", value)
    if isinstance(value, dict):
        return b"F" + _write_table(value)
    if isinstance(value, list):
        return b"A" + _sized(b"".join(map(_write_value, value)))
    pieces: list[bytes] = []
    pika.data.encode_value(pieces, value)
    return b"".join(pieces)


class HeaderWritingProperties(pika.BasicProperties):
    """It must not change once it has been encoded, because the publisher does that twice."""

    def encode(self) -> list[bytes]:
        return list(self._pieces)

    @cached_property
    def _pieces(self) -> list[bytes]:
        others = copy(self)
        others.headers = {} if self.headers else None
        before, table, after = _split(b"".join(pika.BasicProperties.encode(others)))
        return [before, _write_table(self.headers) if table else b"", after]


def read_header_frame(frame: bytes) -> pika.frame.Header | None:
    """Returns None if the message has no headers, so that pika can decode the frame."""
    _, channel, _, _, _, body_size = HEADER_FRAME.unpack_from(frame)
    before, table, after = _split(frame[HEADER_FRAME.size:-pika.spec.FRAME_END_SIZE])
    if not table:
        return None
    properties = pika.BasicProperties().decode(before + EMPTY_TABLE + after)
    properties.headers = _read_table(table[4:], depth=0)
    return pika.frame.Header(channel, body_size, properties)
