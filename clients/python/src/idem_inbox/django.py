"""The inbox and the runner on Django. Handlers run in atomic() and get the connection."""
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from django.db import connections, router, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.operations.base import Operation

from .inbox.transactions import Rows
from .database.connection import EndingQueries
from .messages.errors import AfterCommit, UsageError
from .database.install import install_sql
from .database.job import Loan
from .database.statements import prefix
from .inbox.synchronous import Blocking, SyncBase
from .runner.synchronous import SyncRunner


class _Atomic(Blocking[str, BaseDatabaseWrapper]):
    _takes = 'a database alias, such as "default"'

    def _accepts(self, database: object) -> bool:
        return isinstance(database, str)

    @contextmanager
    def _transaction(self) -> Iterator[BaseDatabaseWrapper]:
        if self._database not in connections:
            raise UsageError(f"settings.DATABASES has no alias {self._database!r}")
        connection = connections[self._database]
        outermost = not connection.in_atomic_block
        if outermost and connection.errors_occurred:
            # Django does this between requests, and a consumer has none.
            connection.close_if_unusable_or_obsolete()
        if outermost and not connection.get_autocommit():
            raise UsageError("autocommit is off, so the inbox could not commit")
        committed: list[bool] = []
        try:
            with ExitStack() as stack:
                try:
                    # A durable block may be nested in TestCase's, but in no other.
                    stack.enter_context(transaction.atomic(self._database, durable=True))
                except RuntimeError as error:
                    raise UsageError("inside atomic(), the inbox could not commit") from error
                if outermost:  # runs before the handler's callbacks
                    connection.on_commit(lambda: committed.append(True))
                with EndingQueries(connection.connection):
                    yield connection
        except Exception as error:
            if committed:
                raise AfterCommit(error) from None
            raise

    async def _query(self, tx: BaseDatabaseWrapper, sql: str, *values: object) -> Rows:
        with tx.cursor() as cursor:
            cursor.execute(sql, values)
            return list(cursor.fetchall()) if cursor.description else []

    def _end_thread(self) -> None:
        connections[self._database].close()


class Inbox(_Atomic, SyncBase[str, BaseDatabaseWrapper]):
    pass


def _end_request() -> None:
    """Closes this thread's broken and pooled connections, as Django does after a request."""
    for connection in connections.all():
        if connection.connection is None:
            continue
        if getattr(connection, "pool", None):
            connection.close()
        elif connection.errors_occurred:
            connection.close_if_unusable_or_obsolete()


class Runner(_Atomic, SyncRunner[str, BaseDatabaseWrapper]):
    def _pool_size(self) -> int | None:
        if self._database not in connections:
            return None
        return getattr(getattr(connections[self._database], "pool", None), "max_size", None)

    @contextmanager
    def _transaction(self) -> Iterator[BaseDatabaseWrapper]:
        with ExitStack() as afterwards:
            afterwards.callback(_end_request)
            with super()._transaction() as connection:
                def release() -> None:
                    connection.inc_thread_sharing()
                    connection.close()

                afterwards.callback(Loan(connection.connection, release).end)
                yield connection

    def _is_marked(self, tx: BaseDatabaseWrapper) -> bool:
        # With needs_rollback, atomic() would roll back without an error.
        return not tx.needs_rollback and super()._is_marked(tx)

    def _end_thread(self) -> None:
        connections.close_all()


class InstallInbox(Operation):
    """Installs or updates the portable edition. Reversing it keeps the inbox and its records."""

    def __init__(self, schema: str | None = None) -> None:
        self.schema = schema

    def describe(self) -> str:
        return "Install idem_inbox"

    def state_forwards(self, app_label: str, state: Any) -> None:
        pass

    def database_forwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        if router.allow_migrate(schema_editor.connection.alias, app_label):
            schema_editor.execute(install_sql(self.schema), params=None)

    def database_backwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        pass


def reset(using: str = "default", schema: str | None = None) -> None:
    """Empties the inbox, which the flush after a TransactionTestCase does not. For tests only."""
    with connections[using].cursor() as cursor:
        cursor.execute(f"SELECT {prefix(schema)}idem_reset()")
