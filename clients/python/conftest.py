"""Makes a plain pytest test the sources in this folder. "make check-clients" tests the wheel."""
import os
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

SOURCES = str(Path(__file__).with_name("src"))
LIBRARIES = ("celery", "django", "greenlet", "pika", "psycopg", "psycopg_pool", "sqlalchemy")
USES_SOURCES = "IDEM_SANDBOX" not in os.environ

if missing := [name for name in LIBRARIES if not find_spec(name)]:
    raise pytest.UsageError(f"the tests need {', '.join(missing)}; in a virtual environment,"
                            ' run: pip install -e ".[test]"')
if USES_SOURCES:
    sys.path.insert(0, SOURCES)
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [SOURCES, os.getenv("PYTHONPATH")]))


def pytest_configure(config: pytest.Config) -> None:
    if USES_SOURCES and not config.pluginmanager.has_plugin("idem_inbox"):
        config.pluginmanager.import_plugin("idem_inbox.pytest_plugin")
