"""Each entry point of Inbox, on each driver, under the guards of docs/start/production.md."""
import contextlib
from functools import partial
from itertools import product

import django.db
import psycopg
import pytest

import test_scenarios
from drivers import BOUNCER, DRIVERS, resolved
from servers import EXTENSION, PORTABLE

ROLE = f"ALTER ROLE app IN DATABASE {EXTENSION}"
# The statements that turn the guards on, and off again.
GUARDS = {
    EXTENSION: (f"{ROLE} SET idem_inbox.auto_register = off", f"{ROLE} RESET ALL"),
    PORTABLE: ("UPDATE idem_setting SET auto_register = false",
               "UPDATE idem_setting SET auto_register = true"),
}
SCENARIOS = [each for each in test_scenarios.SCENARIOS if "checklist" in each]
# Without PgBouncer, which would keep its connections.
KINDS = {options.get("dialect", kind.__name__):
         partial(kind, **({} if options is BOUNCER else options))
         for kind, _, options in DRIVERS.values()}


@pytest.fixture(scope="module", params=list(product(KINDS, GUARDS)), ids="-".join)
def driver(request):
    """With new connections, since a role's settings apply only to those."""
    name, edition = request.param
    turn_on, turn_off = GUARDS[edition]
    with contextlib.ExitStack() as afterwards:
        owner = afterwards.enter_context(psycopg.connect(dbname=edition, autocommit=True))
        owner.execute(turn_on)
        afterwards.callback(owner.execute, turn_off)
        django.db.connections.close_all()
        made = afterwards.enter_context(contextlib.closing(KINDS[name](edition)))
        made.edition = edition
        yield made


def test_the_guard_is_on(driver, world):
    async def commit_early(tx, _message):
        await resolved(driver.execute(tx, "INSERT INTO effect VALUES ('half')"))
        await resolved(driver.execute(tx, "COMMIT"))

    message = test_scenarios.to_message({"id": "a", "body": "a"})
    inbox = driver.inbox(world.consumer, attempts=1)
    driver.run(inbox.process(message, driver.callback(commit_early)))
    assert world.effects() == []


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario["name"])
def test_scenario(driver, world, scenario):
    test_scenarios.test_scenario(driver, world, scenario)
