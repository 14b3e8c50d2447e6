#!/usr/bin/python3
"""Reserves the stock, in place of stock.cs: AMQP_URL=amqp://... PGHOST=... stock.py"""
import os

from idem_inbox import InvalidMessage, Message, RetryLater
from idem_inbox.rabbitmq import consume
from psycopg import Connection

# PostgreSQL parses the body. If that is not JSON, its error parks the message.
ORDER = "jsonb_to_record(convert_from(%s, 'UTF8')::jsonb->'data') AS o (order_id int, title text)"
RESERVE = f"INSERT INTO stock_movement SELECT order_id, title, -1 FROM {ORDER}"
PUT_BACK = f"""INSERT INTO stock_movement SELECT order_id, m.title, 1
               FROM {ORDER} JOIN stock_movement m USING (order_id) WHERE m.copies < 0"""


def handle(tx: Connection[object], message: Message) -> None:
    match message.properties.routing_key:
        case "order.placed":
            tx.execute(RESERVE, [message.body])
            message.send("stock.reserved", message.body)
        case "order.cancelled":
            # A relay keeps no order between requests, so a cancellation can overtake its order.
            if tx.execute(PUT_BACK, [message.body]).rowcount == 0:
                raise RetryLater("the order has not been reserved yet")
        case other:
            # This parks the message. Replay it once you have deployed a case for it.
            raise InvalidMessage(f"unknown event {other!r}")


consume(os.environ["AMQP_URL"], "stock", handle, exchange="bookstore")
