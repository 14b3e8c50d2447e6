"""Processes each message once, in the PostgreSQL transaction that does the work.

Import Runner, Relay or Inbox from the module for your driver: psycopg, sqlalchemy or django.
The modules rabbitmq and kafka have the consumers. All other modules are internal.

At the level INFO, the logger idem_inbox also shows when a runner starts or recovers. It reports a
broker's outage, so you can silence the logger pika. Once you set its level to ERROR, the logger
idem_inbox.failures gets each failure of a handler, an effect or a publish as an error, with the
attributes consumer and message_id. It gets a RetryLater only if the message is parked. If your
error tracker has a logging handler of its own, add it to that logger.
"""
from .database.install import install_sql
from .hosting.status import Status
from .messages.delivered import Delivered, DeliveredAs
from .messages.errors import (
    InvalidMessage,
    RetryLater,
    RunnerStopped,
    UnstorableMessage,
    UsageError,
)
from .messages.properties import Properties
from .messages.types import Call, Message, Outgoing, Position, Result, Verdict
from .outbox.destinations import Counts, OutboxMetrics
from .outbox.effects import Effect
from .runner.single_try import TryResult

__all__ = [
    "Call", "Counts", "Delivered", "DeliveredAs", "Effect", "InvalidMessage", "Message",
    "OutboxMetrics", "Outgoing", "Position", "Properties", "Result", "RetryLater", "RunnerStopped",
    "Status", "TryResult", "UnstorableMessage", "UsageError", "Verdict", "install_sql",
]
