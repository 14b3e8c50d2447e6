"""The pytest plugin of the suites that drive programs. pytest.sh loads it."""
import os
import shlex

import pytest
from network import Network


def commands():
    """Returns the programs under test by name. COMMANDS has a line NAME=COMMAND for each."""
    pairs = (line.split("=", 1) for line in os.environ["COMMANDS"].splitlines() if line)
    return {name: shlex.split(command) for name, command in pairs}


@pytest.fixture
def proxy():
    """Returns a function that puts a Network in front of a Unix socket, or a host and port."""
    networks = []

    def put_before(address):
        networks.append(Network(address))
        return networks[-1]

    yield put_before
    for network in networks:
        network.close()


def pytest_collection_modifyitems(items):
    """Leaves out a test that has no cases in this run, which pytest would report as skipped."""
    items[:] = [item for item in items if not any(
        mark.kwargs.get("reason", "").startswith("got empty parameter set")
        for mark in item.iter_markers("skip"))]


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """A fixture can explain a failure, with a method describe() that returns lines."""
    report = (yield).get_result()
    if report.failed and report.when == "call":
        for name, value in item.funcargs.items():
            if hasattr(value, "describe") and (lines := value.describe()):
                report.sections.append((name, "\n".join(line[:500] for line in lines)))


class TapReport:
    """Prints a line for each test as it ends, in the format that count.sh reads."""

    def __init__(self, terminal):
        self._terminal, self._number = terminal, 0

    def pytest_runtest_logreport(self, report):
        if report.passed and report.when != "call":
            return
        self._number += 1
        notes = [str(value) for _, value in report.user_properties]
        end = (f"# SKIP {report.longrepr[2].removeprefix('Skipped: ')}" if report.skipped
               else f"({', '.join([*notes, f'{report.duration:.0f} s'])})")
        self._terminal.write_line(
            f"{'not ok' if report.failed else 'ok'} {self._number} - {report.nodeid} {end}")
        self._terminal.flush()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_report_teststatus(self):
        """Suppresses pytest's own dots."""
        outcome = yield
        outcome.force_result((outcome.get_result()[0], "", ""))


def is_worker(config):
    return hasattr(config, "workerinput")


@pytest.hookimpl(trylast=True)
def pytest_configure(config):
    if not is_worker(config):
        terminal = config.pluginmanager.get_plugin("terminalreporter")
        config.pluginmanager.register(TapReport(terminal))
