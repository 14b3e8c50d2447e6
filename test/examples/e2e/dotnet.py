"""The inbox in C#, examples/dotnet: the story that it tells, and its tests; those
of the inbox once more through PgBouncer."""
import json
import os
import subprocess

from lib import SANDBOX, TOP, connect, dotnet, equal, finish, ok

TESTS = dotnet("Tests/Tests.dll")
BOOKSTORE = dotnet("Bookstore/Bookstore.dll")
direct = "Host=127.0.0.1;Username=postgres;Port=" + os.environ["PGPORT"]
servers = dict(os.environ, PGHOST="127.0.0.1", PGUSER="postgres",
               AMQP_CONSUMER_URL=os.environ["AMQP_URL"].replace("guest:guest", "consumer:consumer"))
pooled = dict(servers, PGPORT=os.environ["BOUNCER_PORT"], NPGSQL="No Reset On Close=true")


def lines(*command):
    return subprocess.run(command, env=dict(os.environ, NPGSQL=direct), stdout=subprocess.PIPE,
                          text=True, check=False).stdout.splitlines()


def test(environment, name, *options):
    results = f"{SANDBOX}/dotnet.{name}.json"
    subprocess.run(["dotnet", TESTS, "-reporter", "silent", "-noColor", "-methodDisplay",
                    "method", "-methodDisplayOptions", "replaceUnderscoreWithSpace", "-result-ctrf", results,
                    *options], env=environment, check=False)
    with open(results, encoding="utf-8") as file:
        cases = json.load(file)["results"]["tests"]
        ok(cases, f"{name}: there are tests")
        # A skipped test fails here.
        for case in cases:
            ok(case["status"] == "passed", f"{name}: {case['name']}",
               f"{case.get('message')}\n{case.get('trace')}".replace("\n", "\n# "))


played = lines("dotnet", BOOKSTORE)

# The demo and the tests make mistakes on purpose.  ChecklistTests.cs has guards of its own.
connect().execute("ALTER ROLE postgres RESET ALL")

# Here, who has asked the provider does the rest, too, instead of leaving that to another delivery.
story = [line.replace("abandon; redelivered -> claimed", "execute; redelivered -> duplicate")
         for line in lines(TOP + "/tools/demo/story")
         if not line.startswith(("[natural key]", "[publish]", "[idem_send]", "[outage]"))
         and "idem_complete()" not in line]
equal(played, story, "the bookstore, as make demo plays it")

for command in (["add_user", "consumer", "consumer"], ["set_permissions", "consumer", ".*", ".*", ".*"]):
    subprocess.run(["/usr/lib/rabbitmq/bin/rabbitmqctl", "-q", *command], check=True)
test(servers, "directly")
test(pooled, "through PgBouncer", "-class", "InboxTests", "-class", "Packages.RunnerWithEfCore")
finish()
