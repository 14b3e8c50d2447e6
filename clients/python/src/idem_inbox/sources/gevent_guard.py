"""Refuses an event loop that would keep Django from running any query.

Under gevent, threads are greenlets within one real thread. So all of them seem to be inside the
loop, where Django raises SynchronousOnlyOperation.
"""
import os
import sys
import threading

from ..messages.errors import UsageError


def refuse_django_under_gevent(*services: object) -> None:
    monkey = sys.modules.get("gevent.monkey")
    if not (monkey and monkey.is_module_patched("threading")):
        return
    if os.environ.get("DJANGO_ALLOW_ASYNC_UNSAFE"):
        return
    is_in_background = threading.current_thread() is not threading.main_thread()
    if any(map(_is_on_django, services)) or (is_in_background and _has_django_database()):
        raise UsageError("under gevent, this event loop would make Django refuse every query; use"
                         ' the command "idem-inbox relay", or a process without gevent')


def _is_on_django(service: object) -> bool:
    module = sys.modules.get("idem_inbox.django")
    return module is not None and isinstance(service, module.Runner | module.Relay)


def _has_django_database() -> bool:
    module = sys.modules.get("django.conf")
    if module is None or not module.settings.configured:
        return False
    return any("dummy" not in each.get("ENGINE", "dummy")
               for each in module.settings.DATABASES.values())
