"""Gives each scenario a world for each consumer. See ./run."""
import os
from contextlib import closing

import pytest
from suite_plugin import commands
from world import World

CONSUMERS = commands()


def pytest_configure(config):
    config.addinivalue_line("markers", "only(*consumers): it needs one of these")
    config.addinivalue_line("markers", "also_asyncio: it differs between threads and asyncio")


def pytest_ignore_collect(collection_path):
    is_left_out = collection_path.name == "test_broker_only.py" and not os.environ.get("KAFKA")
    return is_left_out or None


def consumers_of(function):
    marks = {mark.name: mark.args for mark in getattr(function, "pytestmark", [])}
    wants_asyncio = "also_asyncio" in marks or "CONSUMERS" in os.environ
    return [name for name in CONSUMERS
            if name in marks.get("only", CONSUMERS) and (name != "asyncio" or wants_asyncio)]


def pytest_generate_tests(metafunc):
    metafunc.parametrize("world", consumers_of(metafunc.function), indirect=True)


@pytest.fixture
def world(request):
    with closing(World(CONSUMERS[request.param])) as world:
        yield world
