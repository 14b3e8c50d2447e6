import faulthandler
import sys

import psycopg
import pytest
from support import PATIENCE, World


@pytest.fixture(scope="session")
def admin():
    with psycopg.connect(autocommit=True) as connection:
        yield connection


@pytest.fixture
def world(admin):
    # A runner waits for ever by design, so a failing test could hang the whole suite.
    faulthandler.dump_traceback_later(3 * PATIENCE, exit=True, file=sys.__stderr__)
    yield World(admin)
    faulthandler.cancel_dump_traceback_later()
