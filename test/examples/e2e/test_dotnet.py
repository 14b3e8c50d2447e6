"""The story that examples/dotnet tells, and the .NET packages' own tests."""
import json
import os
import shlex
import subprocess
from contextlib import closing

import pytest
import rabbit
import transports
from databases import GUARDS
from message_table import DEAD, build, make_work_lose_claim
from programs import dotnet, needs_dotnet
from settings import TOP, port
from waiting import eventually

pytestmark = needs_dotnet
SCHEMA = "inbox"


@pytest.fixture
def run_xunit(server, directory, capsys):
    """They create their own databases. Each of their tests is reported, and none may be skipped."""
    def run(*options, **variables):
        results = directory / "results.json"
        subprocess.run(
            [*dotnet("Tests"), "-reporter", "silent", "-noColor", "-methodDisplay", "method",
             "-methodDisplayOptions", "replaceUnderscoreWithSpace", "-result-ctrf", results,
             *shlex.split(os.environ.get("XUNIT_OPTIONS", "")), *options],
            env=dict(os.environ, PGHOST="127.0.0.1", **variables), check=False)
        tests = json.loads(results.read_text())["results"]["tests"]
        passed = [test for test in tests if test["status"] == "passed"]
        with capsys.disabled():
            print(*(f"ok 1 - {test['name']}" for test in passed), sep="\n")
        if not tests or passed != tests:
            pytest.fail("\n".join(f"{test['name']}: {test.get('message')}\n{test.get('trace')}"
                                  for test in tests if test not in passed), pytrace=False)

    return run


def test_the_bookstore_tells_the_story_of_make_demo(create_database):
    create_database(edition=None)
    # Here, whoever has asked the provider does the rest, and leaves nothing to another delivery.
    demo = subprocess.check_output([TOP / "tools/demo/story"], text=True).splitlines()
    expected = [line.replace("abandon; redelivered -> claimed", "execute; redelivered -> duplicate")
                for line in demo
                if not line.startswith(("[natural key]", "[publish]", "[idem_send]", "[outage]"))
                and "idem_complete()" not in line]
    guards = " ".join(f"-c idem_inbox.{name}={value}" for name, value in GUARDS.items())
    story = subprocess.check_output(dotnet("Bookstore"), env=dict(os.environ, PGOPTIONS=guards),
                                    text=True)
    assert story.splitlines() == expected


def test_the_consumer_dead_letters_a_lost_claim_at_once(database, daemons, start):
    message = build(1, "lost claim", DEAD, {})
    tries = make_work_lose_claim(database, "PERFORM inbox.idem_release('bad-1', 'losing')")
    with closing(transports.RabbitMq("losing", daemons)) as transport:
        transport.send(message)
        start("losing", [*dotnet("Bookstore"), "losing"])
        eventually(transport.dead_letters, [message.body])
        assert (tries(), transport.effects(message)) == (1, 0)


def test_the_packages_directly(run_xunit):
    rabbit.rabbitmqctl("add_user", "consumer", "consumer")
    rabbit.rabbitmqctl("set_permissions", "consumer", ".*", ".*", ".*")
    run_xunit(AMQP_CONSUMER_URL=os.environ["AMQP_URL"].replace("guest:guest", "consumer:consumer"))


def test_the_packages_through_pgbouncer(run_xunit, daemons):
    daemons.start_pgbouncer()
    run_xunit("-class", "InboxTests", "-class", "Packages.RunnerWithEfCore",
              PGPORT=str(port("BOUNCER")), NPGSQL="No Reset On Close=true")
