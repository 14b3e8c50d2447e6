"""Version 1.4 and older pickled these classes under this module's name, as task queues do."""
from .messages.types import Call, Message, Outgoing, Position, Result

__all__ = ["Call", "Message", "Outgoing", "Position", "Result"]
