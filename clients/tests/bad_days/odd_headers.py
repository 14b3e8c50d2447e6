"""Headers of every type that RabbitMQ passes on, encoded here because pika writes only some."""
from struct import pack


def _sized(tag: bytes, content: bytes) -> bytes:
    return tag + pack(">I", len(content)) + content


def _table(fields: dict[bytes, bytes]) -> bytes:
    return _sized(b"F", b"".join(bytes([len(name)]) + name + value
                                 for name, value in fields.items()))


def _array(*values: bytes) -> bytes:
    return _sized(b"A", b"".join(values))


def _nested(depth: int) -> bytes:
    field = b"V"
    for _ in range(depth):
        field = _array(field)
    return field


# Each type's field, and the text that a handler must see if the languages agree on one.
VALUES = {
    "boolean": (b"t\1", None),
    "int8": (b"b" + pack("b", -5), "-5"),
    "uint8": (b"B" + pack("B", 250), "250"),
    "int16": (b"s" + pack(">h", -5), "-5"),
    "uint16": (b"u" + pack(">H", 65_000), "65000"),
    "int32": (b"I" + pack(">i", -5), "-5"),
    "uint32": (b"i" + pack(">I", 4_000_000_000), "4000000000"),
    "int64": (b"l" + pack(">q", -2 ** 40), "-1099511627776"),
    "uint64": (b"L" + pack(">Q", 2 ** 40), "1099511627776"),
    "float": (b"f" + pack(">f", 1.5), "1.5"),
    "double": (b"d" + pack(">d", -2.25), "-2.25"),
    "decimal": (b"D" + pack(">Bi", 2, -314), None),
    "tiny-decimal": (b"D" + pack(">Bi", 255, 1), None),
    "timestamp": (b"T" + pack(">Q", 1_700_000_000), None),
    "last-timestamp": (b"T" + pack(">Q", 2 ** 64 - 1), None),
    "string": (_sized(b"S", "Zoë".encode()), "Zoë"),
    "bytes": (_sized(b"x", b"\0\xff"), None),
    "void": (b"V", None),
    "empty-table": (_table({}), None),
    "empty-array": (_array(), None),
}

NAMES = {"empty-name": b"", "long-name": b"n" * 129, "longest-name": b"n" * 255,
         "binary-name": b"\0\xff"}


def tables() -> dict[str, bytes]:
    """Each case's headers. A value is also the key, and is nested in a table and an array."""
    cases = {case: {b"note": value, b"idem-ordering-key": value,
                    b"nested": _table({b"list": _array(value, _table({b"inner": value}), value)})}
             for case, (value, _) in VALUES.items()}
    for case, name in NAMES.items():
        cases[case] = {name: b"t\1", b"nested": _table({name: b"V"})}
    for depth in (50, 1000, 20_000):  # the last nearly fills a frame
        cases[f"depth-{depth}"] = {b"nested": _nested(depth)}
    return {case: _table(fields)[1:] for case, fields in cases.items()}
