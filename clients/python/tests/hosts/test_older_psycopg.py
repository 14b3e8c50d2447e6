"""Before psycopg 3.3, its pool has a subclass for close_returns=True. Only this Python has both."""
from test_lending_pool import (
    borrowing,
    test_bad_connections_are_replaced_and_the_pool_keeps_its_size,
)

__all__ = ["borrowing", "test_bad_connections_are_replaced_and_the_pool_keeps_its_size"]
