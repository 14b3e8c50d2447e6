"""Keeps Django's tests out of the real database, if a runner has created a pool for that.

The tests switch to their own database by changing the setting NAME, which an existing pool ignores.
"""
from functools import cache, partial
from typing import Any

from django.db import connections
from django.db.backends.signals import connection_created

from ..messages.errors import UsageError


@cache
def watch_pools() -> None:
    """Call this before a runner connects. It watches every alias, since a handler may use any."""
    names = {alias: settings.get("NAME") for alias, settings in connections.settings.items()}
    connection_created.connect(partial(_refuse_stale_pool, names), weak=False,
                               dispatch_uid=__name__)


def _refuse_stale_pool(names: dict[str, object], connection: Any, **_: object) -> None:
    settings = connections.settings.get(connection.alias)
    if settings is not connection.settings_dict:  # a copy, which is no test's doing
        return
    if names.get(connection.alias, settings["NAME"]) == settings["NAME"]:
        return
    if connection.vendor != "postgresql" or not getattr(connection, "pool", None):
        return
    pooled = connection.connection.info.dbname
    wanted = connection.get_connection_params().get("dbname")
    if wanted and pooled != wanted:
        connection.close()
        raise UsageError(f"Django's pool connects to {pooled!r} instead of {wanted!r}; no test may"
                         " import a module that starts a runner or relay")
