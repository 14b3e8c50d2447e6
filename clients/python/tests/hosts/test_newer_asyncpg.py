"""SQLAlchemy 2 closes asyncpg's connections in another way. Only this Python has both."""
from test_cancelling import test_a_cancelled_query_ends_on_the_server_with_asyncpg

__all__ = ["test_a_cancelled_query_ends_on_the_server_with_asyncpg"]
