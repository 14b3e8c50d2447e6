"""Runs message_table.py against every consumer of a broker. CONSUMERS lists them.

round_trips.py and idempotency_key.py run it against the examples without a broker.
"""
import contextlib
import os

import transports
from lib import EXAMPLES, SANDBOX, Consumer, connect, equal, finish, ok, register, wait_until
from message_table import DEAD, DURING_OUTAGE, MESSAGES, PROCESSED, build, failing_work

PYTHON = EXAMPLES + "/python/"
JAVA = ["java", "-XX:TieredStopAtLevel=1"]
# The transport, and the command line before and after the consumer's name.
CONSUMERS = {
    "python": (transports.RabbitMqWithRunner, [PYTHON + "consumer.py"], []),
    "batch": (transports.RabbitMqWithPackage, [PYTHON + "batch.py"], []),
    "mail": (transports.Mail, [EXAMPLES + "/bookstore/mail.py"], []),
    "node": (transports.RabbitMqWithRunner, ["node", EXAMPLES + "/node/consumer.js"], []),
    "csharp": (transports.RabbitMqWithRunner,
               ["dotnet", SANDBOX + "/dotnet/consumer/consumer.dll"], []),
    "java": (transports.RabbitMqWithRunner, [*JAVA, "Consumer"], []),
    "spring": (transports.RabbitMqWithRunner, [*JAVA, "SpringConsumer"], []),
    "go": (transports.RabbitMqWithRunner, [SANDBOX + "/go-consumer"], []),
    "c": (transports.RabbitMq, [SANDBOX + "/consumer"], []),
    "shell": (transports.Shell, [EXAMPLES + "/shell/consumer"], []),
    "dotnet": (transports.RabbitMq, ["dotnet", SANDBOX + "/dotnet/Bookstore/Bookstore.dll"], []),
    "amqp1": (transports.Amqp1, [PYTHON + "amqp1.py"], []),
    "redis": (transports.Redis, [PYTHON + "redis_stream.py"], ["reader"]),
    "jetstream": (transports.JetStream, ["node", EXAMPLES + "/node/jetstream.js"], []),
    "mqtt": (transports.Mqtt, [PYTHON + "mqtt.py"], []),
    "kafka": (transports.Kafka, [PYTHON + "kafka.py"], []),
    "kafka-positions": (transports.KafkaPositions, [PYTHON + "kafka.py"],
                        ["--positions", "id", "--attempts", "3"]),
}
# These exit during an outage. The others wait for its end.
INLINE = ("c", "shell")


def send(transport, messages):
    sent = [message.with_id_in_body() if transport.id_in_body else message
            for message in messages if transport.carries(message)]
    for message in sent:
        transport.send(message)
    return sent


def fates(transport, consumer, messages):
    """Waits until each message has its expected fate or the consumer has exited.

    Any fate would not do: a message is listed as parked while its last try is running.
    """
    def current():
        dead = transport.dead_letters()
        return [[PROCESSED] * transport.effects(message) + [DEAD] * dead.count(message.body)
                for message in messages]

    expected = [[transport.expected(message)] for message in messages]
    with contextlib.suppress(TimeoutError):  # the caller reports which are wrong
        wait_until(lambda: consumer.process.poll() is not None or current() == expected,
                   "all messages")
    return current()


def hurry(transport, give_up_after):
    """Shortens a runner's schedule from hours to what a test can wait for."""
    if transport.has_runner:
        database.execute("SELECT idem_set_schedule(%s, '50 ms', '50 ms', %s)",
                         [transport.consumer, give_up_after])


def check_table(name, transport, consumer):
    hurry(transport, "500 ms")
    # The first message goes alone: later ones reuse its id, and must not overtake it.
    messages = send(transport, MESSAGES[:1])
    fates(transport, consumer, messages)
    messages += send(transport, MESSAGES[1:])
    for message, fate in zip(messages, fates(transport, consumer, messages), strict=True):
        expected = transport.expected(message)
        equal(fate, [expected], f"{name}: {message.name}: {expected}")
    ok(consumer.process.poll() is None, f"{name}: the consumer is still running")
    wait_until(lambda: not database.execute(
        """SELECT FROM idem_inbox WHERE consumer = %(name)s
           AND state NOT IN ('completed', 'abandoned')""",
        {"name": transport.consumer}).rowcount, "no attempt left unfinished")


def check_outage(name, transport, consumer):
    def retries():
        if transport.has_runner:
            return database.execute(
                "SELECT FROM idem_attention WHERE consumer = %s AND state = 'retrying'",
                (transport.consumer,)).rowcount
        with open(f"{SANDBOX}/{transport.name}.1.log", "rb") as log:
            return log.read().count(b": retry (")

    hurry(transport, "6 hours")
    before = retries()
    messages = send(transport, [DURING_OUTAGE])
    if name in INLINE:
        equal(fates(transport, consumer, messages), [[]], f"{name}: an outage dead-letters nothing")
        ok(consumer.process.poll(), f"{name}: the consumer exits with an error")
    else:
        wait_until(lambda: retries() > before, "a retry")
        ok(messages[0].body not in transport.dead_letters() and consumer.process.poll() is None,
           f"{name}: an outage dead-letters nothing, and the consumer keeps running")
    database.execute("DROP TRIGGER disk_full ON reservation")
    consumer.revive()
    equal(fates(transport, consumer, messages), [[PROCESSED]],
          f"{name}: the message is processed afterwards")


def check(name):
    kind, program, options = CONSUMERS[name]
    with failing_work(database), contextlib.closing(kind("bad-" + name)) as transport:
        register(transport.consumer)
        consumer = Consumer(transport.name, 1, [*program, transport.consumer, *options])
        try:
            check_table(name, transport, consumer)
            # Consumer.cs waits instead of exiting; dotnet.py covers its retries.
            if name != "dotnet" and transport.carries(DURING_OUTAGE):
                check_outage(name, transport, consumer)
        finally:
            consumer.kill()


def check_batch():
    """Failing work takes only its own message out of a batch."""
    titles = {3: "always-fails", 7: "fails-once", 11: "always-fails"}
    messages = [build(n, "", DEAD if n in (3, 11) else PROCESSED,
                      {"data": {"title": titles.get(n, "Dune")}}) for n in range(20)]
    database.execute("ALTER TABLE reservation ADD xact xid8 DEFAULT pg_current_xact_id()")
    with (failing_work(database),
          contextlib.closing(transports.RabbitMqWithPackage("release")) as transport):
        send(transport, [*messages, messages[7]])
        consumer = Consumer(transport.name, 1, [PYTHON + "batch.py", transport.name])
        try:
            equal(fates(transport, consumer, messages), [[message.fate] for message in messages],
                  "batch: failed messages are retried, and none is lost")
        finally:
            consumer.kill()
    equal(database.execute("SELECT count(DISTINCT xact) < count(*) FROM reservation"
                           " WHERE consumer = 'release'").fetchone(),
          (True,), "batch: the other messages share a commit")
    database.execute("ALTER TABLE reservation DROP xact")


database = connect()
for selected in os.environ["CONSUMERS"].split():
    if selected in ("csharp", "dotnet") and not os.path.exists(SANDBOX + "/dotnet"):
        print(f"# {selected}: skipped, there is no .NET SDK 10")
    else:
        check(selected)
    if selected == "batch":
        check_batch()
finish()
