"""Version 1.4 and older pickled these classes under this module's name, as task queues do."""
from .messages.errors import (
    InvalidMessage, RetryLater, RunnerStopped, TransactionEnded, UnstorableMessage, UsageError,
)

__all__ = ["InvalidMessage", "RetryLater", "RunnerStopped", "TransactionEnded",
           "UnstorableMessage", "UsageError"]
