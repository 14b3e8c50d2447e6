"""Gives each scenario a world for each runner and edition that it applies to. See ./run."""
import os
from pathlib import Path

import pytest
from suite_plugin import commands, is_worker
from harness.reach import Reach
from harness.templates import make_template
from harness.world import World

BUILDS = dict(line.split("=", 1) for line in os.environ["BUILDS"].splitlines())
RUNNERS = commands()


def pytest_configure(config):
    config.addinivalue_line("markers", "scenario(**options): see harness/reach.py")
    if not is_worker(config):
        for edition, build in BUILDS.items():
            make_template(edition, Path(build))


def cases_of(function):
    marks = [mark for mark in getattr(function, "pytestmark", []) if mark.name == "scenario"]
    reach = Reach(**marks[0].kwargs) if marks else Reach()
    if not reach.holds_for(os.environ["RELEASE"], os.environ["INBOX_RELEASE"]):
        return []
    depth = "exhaustive" if os.environ.get("EXHAUSTIVE") == "yes" else os.environ["DEPTH"]
    wants_one = os.environ["EDITION"] == "either"
    return [(runner, edition) for runner in RUNNERS
            for edition in reach.editions_for(runner, list(BUILDS), depth, wants_one)]


def pytest_generate_tests(metafunc):
    cases = [pytest.param(case, id="-".join(case)) for case in cases_of(metafunc.function)]
    metafunc.parametrize("world", cases, indirect=True)


@pytest.fixture
def world(request, proxy):
    runner, edition = request.param
    with World(runner, RUNNERS[runner], edition, proxy) as world:
        yield world


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item):
    """A callback runs in a thread of its own, where a failed assertion would go unnoticed."""
    item.funcargs["world"].check_callbacks()
