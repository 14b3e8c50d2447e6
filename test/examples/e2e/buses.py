"""The middleware for MassTransit and Wolverine, examples/bus: two processes of each
consume from one queue, and one of them is killed."""
import os
import uuid

import pika

from envelopes import bad_messages, envelope
from lib import Consumer, Work, dotnet, equal, finish, queues, register, wait_until
from message_table import PROCESSED, failing_work

PROGRAM = dotnet("Buses/Buses.dll")
# A handler that fails the first time.  Sequences are not rolled back.
FAILS_ONCE = """
    CREATE SEQUENCE tries;
    CREATE FUNCTION fail_once() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        IF nextval('tries') = 1 THEN RAISE 'the handler fails'; END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER fails BEFORE INSERT ON reservation
        FOR EACH ROW WHEN (NEW.title = 'Emma') EXECUTE FUNCTION fail_once()"""


class Bus:
    def __init__(self, name, queue, errors):
        self.name, self.queue, self.errors = name, queue, errors
        register(queue)
        self.consumers = [Consumer(name, slot, ["dotnet", PROGRAM, name]) for slot in (1, 2)]

    def ready(self):
        return counted(self.queue, "consumer_count") == 2

    def send(self, order, title="Dune"):
        data = {"order_id": order, "title": title, "copies": 2}
        channel.basic_publish("", self.queue, *envelope(self.name, str(identify(order)), data))

    def play_bad_messages(self, work):
        sent, dead = [], []
        with failing_work(work.database):
            for message, message_id, damage in bad_messages():
                body, properties = envelope(self.name, message_id, message.data)
                sent.append((message, damage(body)))
                channel.basic_publish("", self.queue, sent[-1][1], properties)
                wait_until(lambda: work.done(sent[0][0].order), "the first message")
            wait_until(lambda: not queues()[self.queue], "the bad messages", 180)
        while (letter := channel.basic_get(self.errors, auto_ack=True))[0]:
            dead.append(letter[2])
        for message, body in sent:
            equal((work.done(message.order), body in dead),
                  (1, False) if message.fate == PROCESSED else (0, True),
                  f"{self.name}: {message.name}: {message.fate}")

    def stop(self):
        for consumer in self.consumers:
            consumer.process.terminate()
            consumer.process.wait()
        equal(counted(self.queue, "message_count"), 0, "all is acknowledged")
        equal(counted(self.queue + "_skipped", "message_count"), None, "and nothing set aside")

    def test(self):
        work = Work(self.queue)
        work.database.execute(FAILS_ONCE)
        try:
            self.play(work)
            self.play_bad_messages(work)
        finally:
            work.end()
            work.database.execute("DROP FUNCTION fail_once CASCADE; DROP SEQUENCE tries")

    def play(self, work):
        def holder():
            """Who waits in its COMMIT, while another session waits for it."""
            return work.database.execute(
                """SELECT a.application_name, b.application_name FROM pg_stat_activity a, pg_stat_activity b
                   WHERE a.wait_event = 'advisory' AND a.pid = ANY (pg_blocking_pids(b.pid))""").fetchone()

        self.send(1)
        self.send(1)
        # Each Wolverine process compiles its handler when it gets its first message.
        wait_until(lambda: work.duplicates() == 1, "a duplicate", 300)
        equal(work.done(1), 1, f"{self.queue}: delivered twice, done once")

        work.hold()
        self.send(2)
        self.send(2)
        wait_until(holder, "two copies at once", 300)
        equal(len(set(holder())), 2, "two processes have a copy each")
        work.release()
        wait_until(lambda: work.duplicates() == 2, "the second copy")
        equal(work.done(2), 1, "the second waits for the first, and is a duplicate")

        self.send(3, "Emma")
        wait_until(lambda: work.done(3), "the second try")
        tries = work.database.execute("SELECT last_value FROM tries").fetchone()[0]
        equal((work.done(3), tries), (1, 2), "the handler fails: rolled back, and tried again")

        work.hold()
        self.send(4)
        killed = work.wait()
        next(c for c in self.consumers if c.application() == killed).kill()
        wait_until(holder, "the redelivery")
        work.release()
        wait_until(lambda: work.duplicates() == 3, "the duplicate after the crash")
        equal(work.done(4), 1, "killed between commit and acknowledgement: done once")

        work.database.execute("SELECT idem_begin(%s, %s)", (identify(5), self.queue))
        self.send(5)
        wait_until(lambda: work.one("SELECT in_progress FROM idem_stats WHERE consumer = %s")[0], "a refusal")
        work.database.execute("SELECT idem_abandon(%s, %s)", (identify(5), self.queue))
        wait_until(lambda: work.done(5), "the next try")
        equal(work.done(5), 1, "in progress elsewhere: tried again, and done once that was given up")

        self.send(1, "Solaris")
        wait_until(lambda: counted(self.errors, "message_count") == 1, "the error queue")
        equal(work.effects(), (5, 5), "the same id with other content: to the error queue")


def identify(order):
    return uuid.uuid5(uuid.NAMESPACE_OID, str(order))


def counted(queue, what):
    """None if there is no such queue yet."""
    global channel
    try:
        return getattr(channel.queue_declare(queue, passive=True).method, what)
    except pika.exceptions.ChannelClosedByBroker:
        channel = broker.channel()
        return None


broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"] + "?heartbeat=0"))
channel = broker.channel()
buses = [Bus("masstransit", "ReserveStock", "ReserveStock_error"),
         Bus("wolverine", "reserve-stock", "wolverine-dead-letter-queue")]
try:
    for bus in buses:
        wait_until(bus.ready, "its consumers", 300)
        bus.test()
        bus.stop()
finally:
    for bus in buses:
        for consumer in bus.consumers:
            consumer.kill()
finish()
