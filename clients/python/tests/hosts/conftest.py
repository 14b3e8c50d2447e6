"""These tests need current web servers and libraries: make check-clients TESTS=python-hosts."""
import os
import tempfile
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path

import pytest

from .sites import Site


@pytest.fixture(scope="session")
def require():
    def check(*modules):
        if missing := [name for name in modules if not find_spec(name)]:
            give_up = pytest.fail if "IDEM_SANDBOX" in os.environ else pytest.skip
            give_up(f'needs {", ".join(missing)}, as in "make check-clients TESTS=python-hosts"')
    return check


@pytest.fixture
def site(inbox_database):
    inbox_database.execute("CREATE TABLE reservation (title text)")
    with ExitStack() as afterwards:
        # Not tmp_path, which is too long for a socket's name.
        folder = Path(afterwards.enter_context(tempfile.TemporaryDirectory()))
        yield Site(folder, inbox_database, afterwards)
