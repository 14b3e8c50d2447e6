"""Processes each message once, in the PostgreSQL transaction that does the work.

Import Runner or Inbox from the module for your driver: psycopg, sqlalchemy or django.
"""
from .database.install import install_sql
from .messages.errors import (
    InvalidMessage,
    RetryLater,
    RunnerStopped,
    UnstorableMessage,
    UsageError,
)
from .messages.types import Call, Message, Outgoing, Position, Result, Verdict

__all__ = [
    "Call", "InvalidMessage", "Message", "Outgoing", "Position", "Result", "RetryLater",
    "RunnerStopped", "UnstorableMessage", "UsageError", "Verdict", "install_sql",
]
