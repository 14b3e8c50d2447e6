"""Passes mypy --strict with version 1.5, and so has to pass with every later one."""
import json
from collections.abc import Callable
from typing import Any

from psycopg import Connection

from idem_inbox import Message, Outgoing, kafka, rabbitmq
from idem_inbox.psycopg import Inbox, Runner


def reserve(tx: Connection[Any], message: Message) -> None:
    message.send("out", message.body)


def publish(outgoing: Outgoing) -> None:
    pass


def own_id(message: Message) -> str:
    return str(message.id)


class Named(Runner):
    def __init__(self, handler: Callable[[Connection[Any], Message], object]) -> None:
        super().__init__("", "orders", handler, find_id=own_id)


def call(handler: rabbitmq.Handler) -> None:
    if callable(handler):
        handler(None, Message("1"))
    rabbitmq.consume("url", "queue", handler)


async def main(numbers: dict[str, int], texts: dict[str, str], mixed: dict[str, object]) -> None:
    fingerprint, handlers = "json", {"orders": reserve}
    rabbitmq.consume("url", "queue", reserve, fingerprint=fingerprint, slots=mixed["slots"])
    rabbitmq.consume("url", "queue", Named(reserve), exchange="shop", reread=60)
    rabbitmq.consume("url", "queue", reserve, consumer="orders", database="", publish=publish,
                     find_id=lambda message: json.loads(message.body)["id"], find_key=own_id)
    rabbitmq.consume("url", "queue", lambda tx, message: reserve(tx, message), **mixed)
    rabbitmq.consume_all("url", handlers, **numbers)
    rabbitmq.relay("url", "web", **mixed)
    await rabbitmq.consume_async("url", "queue", reserve, **texts)
    await rabbitmq.relay_async("url", "web", **texts)
    kafka.consume({}, "topic", reserve, **numbers)
    kafka.relay({}, "web", **mixed)
    await kafka.consume_async({}, "topic", reserve, **mixed)
    Runner("", "orders", lambda tx, message: (message.headers or {}).get("tenant"))
    Inbox(Connection.connect(), "orders").run_due(reserve)
