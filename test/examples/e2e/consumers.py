"""Six languages on one RabbitMQ: every effect once, whoever dies when."""
import json
import os
import random
import subprocess
import time

import pika
import psycopg

from lib import (EXAMPLES, MESSAGE_COUNT, SANDBOX, Consumer, Killer, connect, drain_inbox, equal,
                 finish, ok, queues, restart_server, wait_until)

MANY = MESSAGE_COUNT
FEW = MANY // 10  # for those that start a process for each, or are slow to start
PYTHON = "/usr/bin/python3"
COMMANDS = {
    "python": [PYTHON, EXAMPLES + "/python/consumer.py", "python"],
    "batch": [PYTHON, EXAMPLES + "/python/batch.py", "batch"],
    "node": ["node", EXAMPLES + "/node/consumer.js", "node"],
    "java": ["java", "-Xshare:auto", "-XX:TieredStopAtLevel=1", "Consumer", "java"],
    "c": [SANDBOX + "/consumer", "c"],
    "shell": [EXAMPLES + "/shell/consumer", "shell"],
}
LANGUAGES = ["python", "batch", "node", "java", "c"]
SLOW = ["shell"]
STORING = ["python", "batch", "node", "java"]  # keep dead letters in the database
BOOKSTORE = SANDBOX + "/dotnet/Bookstore/Bookstore.dll"
if os.path.exists(BOOKSTORE):
    COMMANDS["dotnet"] = ["dotnet", BOOKSTORE, "dotnet"]
    COMMANDS["csharp"] = ["dotnet", SANDBOX + "/dotnet/consumer/consumer.dll", "csharp"]
    SLOW += ["dotnet", "csharp"]
    STORING.append("csharp")
EXCHANGES = {"orders": LANGUAGES, "few": SLOW}


def own_queues():
    """Without what other parts of the tests have left."""
    return {name: n for name, n in queues().items() if name.split(".")[0] in {*COMMANDS, "dead-letters"}}


def publish(exchange, message_id, body):
    channel.basic_publish(exchange, "", body, pika.BasicProperties(message_id=message_id))


for exchange, names in EXCHANGES.items():
    subprocess.run([EXAMPLES + "/publish.py", exchange, str(MANY if exchange == "orders" else FEW),
                    *names], check=True)
equal(own_queues()["java"], MANY, f"{MANY} messages are published")

expected = {name: MANY * 4 // 5 for name in LANGUAGES} | {name: FEW * 4 // 5 for name in SLOW}
Killer.prepare()
consumers = [Consumer(name, slot, command) for name, command in COMMANDS.items()
             for slot in (1, 2)]
killer = Killer(consumers, most=1)
some_time = 0
restarted = False
looked = 0
before = {}
began = time.monotonic()
try:
    while True:
        for consumer in consumers:
            consumer.revive()
        try:
            killer.step()
            done = dict(killer.database.execute(
                "SELECT consumer, count(*) FROM reservation GROUP BY 1").fetchall())
        except psycopg.OperationalError:
            killer.database = connect()
            continue
        # and at any time
        if time.monotonic() - began > some_time and some_time < 6:
            some_time += 0.5
            random.choice(consumers).kill()
        if not restarted and sum(done.values()) > sum(expected.values()) / 3:
            restart_server()
            restarted = True
        # nothing has changed for two seconds
        if done != before:
            before, looked = done, time.monotonic()
        elif time.monotonic() > looked + 2:
            looked = time.monotonic()
            if not any(own_queues().values()):
                break
        if time.monotonic() > began + 600:
            print("#", done, own_queues())
            break
        time.sleep(0.05)

    print(f"# {time.monotonic() - began:.0f} s; killed", killer.kills)
    ok(restarted, "the server was restarted meanwhile, without a shutdown")
    equal(killer.missed(), [], "each was killed during its work, and during its commit")
    killer.stop()
    drain_inbox(consumers)

    equal({n for n in own_queues().values()}, {0}, "the queues are empty")
    database = connect()
    for name, number in expected.items():
        equal(database.execute(
            """SELECT count(*), count(DISTINCT order_id), min(order_id), max(order_id),
                      sum(copies)
               FROM reservation WHERE consumer = %s""", (name,)).fetchone(),
            (number, number, 1, number, 2 * number), f"{name}: every effect exactly once")
        equal(database.execute("SELECT count(*) FROM idem_inbox WHERE consumer = %s",
                               (name,)).fetchone()[0], number, f"{name}: and one record each")

    # No error to some clients: they must notice it all the same, or get no more.
    for command in ("stop_app", "start_app"):
        subprocess.run(["/usr/lib/rabbitmq/bin/rabbitmqctl", "-q", command], check=True)

    # what is the message's fault
    database.execute(
        """CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$
           BEGIN RAISE 'refused at the commit' USING ERRCODE = 'check_violation'; END $$;
           CREATE CONSTRAINT TRIGGER refused AFTER INSERT ON reservation DEFERRABLE INITIALLY DEFERRED
               FOR EACH ROW WHEN (NEW.order_id = 0) EXECUTE FUNCTION refuse()""")
    rejected = 4 * (len(COMMANDS) - len(STORING))
    before = database.execute("SELECT count(*) FROM reservation").fetchone()[0]
    channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
    for exchange, names in EXCHANGES.items():
        [message_id] = database.execute(
            "SELECT message_id::text FROM idem_inbox WHERE consumer = %s LIMIT 1",
            names[:1]).fetchone()
        if names[0] == "shell":  # it claims the event's source and id
            _, message_id = json.loads(message_id)
        event = {"specversion": "1.0", "type": "OrderPlaced", "source": "/bookstore",
                 "id": message_id, "data": {"order_id": 1, "title": "Dune", "copies": 3}}
        publish(exchange, message_id, json.dumps(event))
        publish(exchange, "poison", "{")
        publish(exchange, "refused", json.dumps(event | {"id": "refused", "data": event["data"] | {"order_id": 0}}))
        del event["id"]
        publish(exchange, None, json.dumps(event))

    def answered():
        for consumer in consumers:
            consumer.revive()
        left = own_queues()
        return left.pop("dead-letters") >= rejected and not any(left.values())

    wait_until(answered, "dead letters")
    equal({name: n for name, n in own_queues().items() if n}, {"dead-letters": rejected},
          "other content, no JSON, no id, refused at the commit: in the dead letters")
    equal(dict(database.execute(
        "SELECT consumer, count(*) FROM idem_attention WHERE payload IS NOT NULL"
        " AND consumer = ANY (%s) GROUP BY 1", [STORING])), dict.fromkeys(STORING, 4),
        "or, with a package, in the database")
    equal(database.execute(
        "SELECT array_agg(DISTINCT consumer ORDER BY consumer) FROM idem_attention"
        " WHERE reason = 'mismatch' AND consumer = ANY (%s)", [list(COMMANDS)]).fetchone()[0], sorted(COMMANDS),
        "idem_attention shows each consumer's mismatch")
    equal(database.execute("SELECT count(*) FROM reservation").fetchone()[0], before,
          "none of them had an effect")
    database.execute("DROP FUNCTION refuse CASCADE")
finally:
    for consumer in consumers:
        consumer.kill()
finish()
