"""Each test gets a fresh copy of the sample incident, with the roles of a shared inbox."""
import pytest
from browser import Browser
from consoles import DATABASE, TOP, Console, psql, sql

LIBRARIES = {"extension": "debian", "portable": "latest"}


def pytest_configure(config):
    config.addinivalue_line("markers", "one_edition: a slow test of what the editions share")


def pytest_collection_modifyitems(items):
    items[:] = [item for item in items
                if not (item.get_closest_marker("one_edition") and "portable" in item.name)]


def copy_database(template):
    sql(f"DROP DATABASE IF EXISTS {DATABASE} (FORCE)", database="postgres")
    sql(f"CREATE DATABASE {DATABASE} TEMPLATE {template}", database="postgres")


@pytest.fixture(scope="session")
def roles():
    psql("postgres", "CREATE ROLE app LOGIN; CREATE ROLE ops LOGIN; CREATE ROLE exporter LOGIN;"
                     " CREATE ROLE consumers")


@pytest.fixture(scope="session", params=LIBRARIES)
def edition(request, roles):
    install, grant = ((TOP / f"test/support/sharing/{name}.sql").read_text()
                      for name in ["extension", "grants"])
    if request.param == "portable":
        install = ("CREATE SCHEMA inbox; SET search_path = inbox;\n"
                   + (TOP / "portable/idem_inbox.sql").read_text())
    sql(f"CREATE DATABASE {request.param}", database="postgres")
    psql(request.param, "\n".join([
        "SET client_min_messages = warning;", install, grant,
        (TOP / "tools/try/incident.sql").read_text(),
        "SELECT idem_register(name, owner => 'consumers') FROM idem_consumer"]))
    copy_database(request.param)
    return request.param


@pytest.fixture
def incident(edition):
    copy_database(edition)


@pytest.fixture(scope="session")
def start(edition):
    """start(role, argument...) runs another console."""
    return lambda *arguments, **variables: Console(LIBRARIES[edition], *arguments, **variables)


@pytest.fixture(scope="session")
def operators_console(start):
    with start("ops") as console:
        yield console


@pytest.fixture(scope="session")
def monitors_console(start):
    with start("exporter") as console:
        yield console


@pytest.fixture
def operator(operators_console, incident):
    return operators_console.client()


@pytest.fixture
def monitor(monitors_console, incident):
    return monitors_console.client()


@pytest.fixture(scope="session")
def chromium():
    browser = Browser()
    yield browser
    browser.close()


@pytest.fixture
def browser(chromium, operator):
    """Shows the operator's overview. A violation of the security policy fails the test."""
    chromium.emulate()
    chromium.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})  # and so its drafts
    chromium.open(operator.link)
    yield chromium
    chromium.open("about:blank")
    assert chromium.complaints() == []
