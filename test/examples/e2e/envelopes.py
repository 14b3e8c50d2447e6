"""Messages in the formats of the .NET buses, and the table of bad messages translated to them."""
import json
import uuid

import pika

from message_table import MESSAGES, ROWS


def to_json(value):
    return json.dumps(value, ensure_ascii=False).encode(errors="surrogateescape")


def envelope(bus, message_id, data):
    """Returns the body and the AMQP properties that the bus itself would send."""
    message = {"orderId": data["order_id"], "title": data["title"], "copies": data["copies"]}
    if bus == "masstransit":
        body = {"messageId": message_id, "messageType": ["urn:message:Bookstore:OrderPlaced"],
                "message": message}
        return to_json(body), pika.BasicProperties(content_type="application/vnd.masstransit+json")
    return to_json(message), pika.BasicProperties(
        message_id=message_id and message_id.encode(errors="surrogateescape"),
        type="Bookstore.OrderPlaced", content_type="application/json")


def bad_messages(bus=None):
    """Yields (message, id, function that damages a body). A usable id becomes a GUID."""
    for message, (_, _, options) in zip(MESSAGES, ROWS, strict=True):
        if bus == "wolverine" and len(message.id or b"") > 255:
            continue  # AMQP's property has no room for it.
        text = None if message.id is None else message.id.decode(errors="surrogateescape")
        if message.fate == "processed" or options.get("id", b"known") == b"known":
            text = str(uuid.uuid5(uuid.NAMESPACE_DNS, text))
        damage = options.get("body", bytes)
        yield message, text, lambda body, damage=damage: damage(body) or b""
