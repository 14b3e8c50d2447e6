"""Processes each message once, in the PostgreSQL transaction that does the work.

Import Runner, Relay or Inbox from the module for your driver: psycopg, sqlalchemy or django.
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
