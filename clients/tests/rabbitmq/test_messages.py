"""What a handler sees of a delivery, and what the broker gets of an outgoing message."""
import struct
from unittest import mock

from queues import QUORUM, Queue, column
from waiting import eventually

SECONDS = 1_700_000_000


def put_encoded(queue, message_id, headers, job=None):
    """Takes the headers' values as they are on the wire, since pika cannot write them all."""
    def write(pieces, value):
        pieces.append(value)
        return len(value)

    with mock.patch("pika.data.encode_value", write):
        queue.put(message_id, job, headers=headers)


def test_properties_come_in_and_go_out(language, publisher, start):
    queue, out = Queue(), Queue()
    given = {"type": "Paid", "content_type": "text/json", "correlation_id": "ü", "reply_to": "r",
             "timestamp": SECONDS}
    queue.put(None, {"to": f"{out.name}.sent", "exchange": "amq.topic"}, headers={"id": "whole"},
              content_encoding="identity", **given)
    queue.put("bare")
    queue.put("milliseconds", timestamp=1000 * SECONDS + 123)
    queue.put("odd", timestamp=2**64 - 1, type=b"\xff", correlation_id=b"a\xfe")
    queue.put(b"\xff")
    start(language, Queue().name, queue.name, publisher=publisher)

    route = [f"{queue.name}.paid", "amq.topic"]
    assert queue.properties_of("whole") == [*route, "Paid", "text/json", "ü", "r", 1000 * SECONDS]
    assert queue.properties_of("bare") == queue.properties_of("odd") == route + 5 * [None]
    assert queue.properties_of("milliseconds")[-1] == 1000 * SECONDS + 123
    method, sent, _ = out.take()
    assert (method.exchange, sent.headers["id"], sent.delivery_mode) == ("amq.topic", "whole", 2)
    assert {name: getattr(sent, name) for name in given} == given
    eventually(lambda: column("SELECT state FROM idem_attention WHERE consumer = %s", queue.name),
               ["parked"])


def test_numbers_in_headers_keep_their_values(language, publisher, start):
    first, second = Queue(), Queue()
    price = struct.pack(">cd", b"d", 19.99)
    put_encoded(first, "a", {
        "price": price, "prices": struct.pack(">cI", b"A", len(price)) + price,
        "half": struct.pack(">cf", b"f", 0.5), "byte": b"b\xff", "unsigned": b"B\xff",
        "long": struct.pack(">cq", b"l", -2**40)}, {"to": "nowhere"})
    put_encoded(first, "b", {"price": price}, {"to": second.name})
    start(language, first.name, publisher=publisher)

    eventually(lambda: first.unsent("headers - '$idem_send'").get("a"), {
        "price": 19.99, "prices": [19.99], "half": 0.5, "byte": -1, "unsigned": 255,
        "long": -2**40})
    if publisher == "copied" and language in ("python", "asyncio"):  # pika cannot write a float
        eventually(lambda: first.unsent("parked").get("b"), True)
        return
    with mock.patch("pika.data.decode_value", lambda data, at: (data[at:at + 9], at + 9)):
        assert second.take()[1].headers["price"] == price


def test_every_integer_type_is_an_id_and_a_key(language, start):
    queue = Queue()
    # AMQP's tag, the format for struct, and values
    types = [(b"b", "b", [-128, 0, 127]), (b"B", "B", [255]), (b"s", "h", [-2**15]),
             (b"u", "H", [2**16 - 1]), (b"I", "i", [-2**31]), (b"i", "I", [2**32 - 1]),
             (b"l", "q", [1 - 2**53, 2**53 - 1, -2**63, 2**63 - 1])]
    sent = {number: struct.pack(f">c{layout}", tag, number)
            for tag, layout, numbers in types for number in numbers}
    for number, value in sent.items():
        put_encoded(queue, "own", {"id": value})
        put_encoded(queue, f"key {number}", {"key": value})
    start(language, queue.name)

    def parked():
        return column("SELECT error FROM idem_attention WHERE consumer = %s", queue.name)

    eventually(lambda: len(queue.done()) + len(parked()), 2 * len(sent))
    # amqplib rounds the others, which must not pass for their neighbors.
    exact = [number for number in sent if language != "node" or abs(number) < 2**53]
    assert dict(column("SELECT ARRAY[id, key] FROM done WHERE queue = %s", queue.name)) == (
        {str(n): None for n in exact} | {f"key {n}": str(n) for n in exact})
    assert all("exceeds 53 bits" in error for error in parked())


def test_an_odd_header_costs_no_other_message(language, start):
    queue = Queue(QUORUM)
    nested = b"V"
    for _ in range(1100):
        nested = struct.pack(">cI", b"A", len(nested)) + nested
    odd = {"decimal": struct.pack(">cBi", b"D", 29, 1), "nested": nested, "text": b"S\0\0\0\1\xff",
           "milliseconds": struct.pack(">cQ", b"T", 1000 * SECONDS), "never": b"T" + 8 * b"\xff"}
    for name, value in odd.items():
        put_encoded(queue, name, {"odd": value, b"\xff": b"V"})
    good = [f"good {n}" for n in range(20)]
    for message_id in good:
        queue.put(message_id)
    service = start(language, queue.name)

    undecodable = {"decimal"} if language == "dotnet" else set()
    eventually(lambda: {*odd, *good} - set(queue.done()), undecodable)
    if undecodable:
        assert f"cannot decode a message in queue '{queue.name}'" in service.log()
        assert "decimal" in service.log()
