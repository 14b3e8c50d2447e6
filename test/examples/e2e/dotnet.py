"""The inbox in C#, examples/dotnet: the story that it tells, and its tests; those
of the inbox once more through PgBouncer."""
import json
import os
import subprocess

from lib import SANDBOX, TOP, connect, dotnet, equal, finish, ok

TESTS = dotnet("Tests/Tests.dll")
BOOKSTORE = dotnet("Bookstore/Bookstore.dll")
server = "Host=127.0.0.1;Username=postgres;Port="
direct = server + os.environ["PGPORT"]
pooled = server + os.environ["BOUNCER_PORT"] + ";No Reset On Close=true"
database = connect()


def lines(*command):
    return subprocess.run(command, env=dict(os.environ, NPGSQL=direct), stdout=subprocess.PIPE,
                          text=True, check=False).stdout.splitlines()


def test(server, name, *options):
    results = f"{SANDBOX}/dotnet.{name}.json"
    database.execute("CREATE DATABASE tests")
    subprocess.run(["dotnet", TESTS, "-reporter", "silent", "-noColor", "-methodDisplay",
                    "method", "-methodDisplayOptions", "replaceUnderscoreWithSpace", "-result-ctrf", results,
                    *options], env=dict(os.environ, NPGSQL=server, BOOKSTORE=BOOKSTORE), check=False)
    database.execute("DROP DATABASE tests WITH (FORCE)")
    with open(results, encoding="utf-8") as file:
        cases = json.load(file)["results"]["tests"]
        ok(cases, f"{name}: there are tests")
        for case in cases:
            ok(case["status"] == "passed", f"{name}: {case['name']}",
               f"{case.get('message')}\n{case.get('trace')}".replace("\n", "\n# "))


# Here, who has asked the provider does the rest, too, instead of leaving that to another delivery.
story = [line.replace("abandon; redelivered -> claimed", "execute; redelivered -> duplicate")
         for line in lines(TOP + "/tools/demo/story")
         if not line.startswith(("[natural key]", "[publish]", "[idem_send]", "[outage]"))
         and "idem_complete()" not in line]
equal(lines("dotnet", BOOKSTORE), story, "the bookstore, as make demo plays it")

for command in (["add_user", "consumer", "consumer"], ["set_permissions", "consumer", ".*", ".*", ".*"]):
    subprocess.run(["/usr/lib/rabbitmq/bin/rabbitmqctl", "-q", *command], check=True)
test(direct, "directly")
test(pooled, "through PgBouncer", "-class", "InboxTests", "-class", "Packages.RunnerWithEfCore")
finish()
