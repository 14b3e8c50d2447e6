"""Version 1.4 and older pickled this class under this module's name, as task queues do."""
from .messages.headers import StoredHeaders

__all__ = ["StoredHeaders"]
