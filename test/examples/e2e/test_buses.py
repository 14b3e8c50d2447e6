"""The middleware for MassTransit and Wolverine in examples/bus, with two processes on a queue."""
import pytest
import rabbit
from envelopes import bad_messages, envelope
from kill_points import message_id
from message_table import PROCESSED, make_work_fail, make_work_lose_claim
from programs import dotnet, needs_dotnet
from waiting import eventually, wait_until
from work import Work

pytestmark = needs_dotnet
SCHEMA = "inbox"

# The input queue, which also names the consumer, and the error queue.
QUEUES = {"masstransit": ("ReserveStock", "ReserveStock_error"),
          "wolverine": ("reserve-stock", "wolverine-dead-letter-queue")}
# Each Wolverine process compiles its handler when it gets its first message.
COMPILATION_SECONDS = 300


class Bus:
    def __init__(self, name, channel, start):
        self.name, self.channel = name, channel
        self.queue, self.errors = QUEUES[name]
        self.work = Work(self.queue)
        self.database = self.work.database
        self.consumers = [start(self.queue, [*dotnet("Buses"), name], each) for each in (1, 2)]
        wait_until(lambda: self.queue in rabbit.queues() and channel.queue_declare(
            self.queue, passive=True).method.consumer_count == 2, "both consume")

    def send(self, order, title="Dune"):
        data = {"order_id": order, "title": title, "copies": 2}
        self.channel.basic_publish("", self.queue, *envelope(self.name, message_id(order), data))

    def await_duplicates(self, count):
        wait_until(lambda: self.work.duplicates() == count, f"there are {count} duplicates",
                   COMPILATION_SECONDS)

    def await_rival(self):
        """Returns the process whose commit is held, and the one that waits for it."""
        def pair():
            return self.database.row(
                """SELECT a.application_name, b.application_name
                   FROM pg_stat_activity a, pg_stat_activity b
                   WHERE a.wait_event = 'advisory' AND a.pid = ANY (pg_blocking_pids(b.pid))""")

        wait_until(pair, "a copy waits for a commit", COMPILATION_SECONDS)
        return pair()


def check_copies(bus):
    bus.send(1)
    bus.send(1)
    bus.await_duplicates(1)
    bus.work.hold()
    bus.send(2)
    bus.send(2)
    assert len(set(bus.await_rival())) == 2
    bus.work.release()
    bus.await_duplicates(2)
    assert bus.work.effects() == (2, 2)


def check_retry(bus):
    bus.send(3, "fails-once")
    bus.work.await_order(3)
    assert (bus.work.done(3), bus.database.value("SELECT last_value FROM attempts")) == (1, 2)
    bus.database.execute("ALTER SEQUENCE attempts RESTART")


def check_kill_before_acknowledgement(bus):
    bus.work.hold()
    bus.send(4)
    application = bus.work.await_commit()
    next(each for each in bus.consumers if each.application == application).kill()
    bus.await_rival()
    bus.work.release()
    bus.await_duplicates(3)
    assert bus.work.done(4) == 1


def check_attempt_elsewhere(bus):
    bus.database.execute("SELECT idem_begin(%s, %s)", [message_id(5), bus.queue])
    bus.send(5)
    wait_until(lambda: bus.work.value("SELECT in_progress FROM idem_stats WHERE consumer = %s"),
               "the claim is refused")
    bus.database.execute("SELECT idem_abandon(%s, %s)", [message_id(5), bus.queue])
    bus.work.await_order(5)
    assert bus.work.effects() == (5, 5)


def check_bad_messages(bus):
    def fates():
        if bus.errors in rabbit.queues():
            dead.extend(body for _, body in rabbit.take_all(bus.channel, bus.errors))
        return {message.name: (bus.work.done(message.order), body in dead)
                for message, body in sent}

    sent, dead = [], []
    for message, identity, damage in bad_messages(bus.name):
        body, properties = envelope(bus.name, identity, message.data)
        sent.append((message, damage(body)))
        bus.channel.basic_publish("", bus.queue, sent[-1][1], properties)
        bus.work.await_order(sent[0][0].order)  # Later ones reuse its id.
    eventually(lambda: rabbit.queues()[bus.queue], 0)
    eventually(fates, {message.name: (1, False) if message.fate == PROCESSED else (0, True)
                       for message, _ in sent})


def check_lost_claim(bus):
    # The package knows a rollback by the loss of this cursor.
    tries = make_work_lose_claim(bus.database, "EXECUTE 'CLOSE idem_finish_claim'")
    bus.send(6)
    wait_until(lambda: rabbit.queues().get(bus.errors), "the message is in the error queue")
    assert (tries(), bus.work.done(6)) == (1, 0)
    bus.database.execute("DROP TRIGGER lose_claim ON reservation")
    bus.channel.queue_purge(bus.errors)


# It is one test, because the processes take long to start.
@pytest.mark.parametrize("name", QUEUES)
def test_each_message_is_processed_once_or_moved_to_the_error_queue(name, database, channel, start):
    make_work_fail(database)
    bus = Bus(name, channel, start)
    check_copies(bus)
    check_retry(bus)
    check_kill_before_acknowledgement(bus)
    check_attempt_elsewhere(bus)
    check_lost_claim(bus)
    check_bad_messages(bus)

    for consumer in bus.consumers:
        consumer.stop()
    left = rabbit.queues()
    assert (left[bus.queue], left.get(bus.queue + "_skipped")) == (0, None)
