"""examples/bookstore/mail.py: every mail is sent once, at whichever step the consumer dies."""
import collections
import random

import pytest
import rabbit
from databases import connect
from mail_server import SENT, UNSENT, MailServer
from programs import CONSUMERS
from settings import MESSAGE_COUNT
from waiting import wait_until
from work import order_body

QUEUE = "mail"
MANY = max(MESSAGE_COUNT // 10, 200)  # enough to last through all kills

# A trigger holds the consumer at these steps.  If it is deferred, the commit still succeeds.
MAILER = "starts_with(NEW.message_id::text, 'effect:')"
TRIGGERS = {
    "before the handler's commit": ("INSERT ON idem_outbox", "true"),
    "after the handler's commit": ("INSERT ON idem_outbox INITIALLY DEFERRED", "true"),
    "before the attempt is recorded": ("INSERT ON idem_record", MAILER),
    "after the attempt is recorded": ("INSERT ON idem_record INITIALLY DEFERRED", MAILER),
    "before the attempt is updated": ("UPDATE ON idem_record", MAILER),
    "after the attempt is updated": ("UPDATE ON idem_record INITIALLY DEFERRED", MAILER),
    "before the outgoing message is deleted": ("DELETE ON idem_outbox", "true"),
    "before the acknowledgement": ("DELETE ON idem_outbox INITIALLY DEFERRED", "true"),
}
# The kills of one order.  A first attempt is updated as it completes, a later one at its takeover.
PLANS = [[step] for step in (*TRIGGERS, UNSENT, SENT)] + [
    [UNSENT, UNSENT], [UNSENT, SENT], [UNSENT, "after the attempt is updated"],
    [SENT, "after the attempt is updated"]]


class Mailer:
    """The replicas of the consumer, and their mail server."""

    def __init__(self, channel, start):
        self._channel, self._start = channel, start
        self.database, self.server, self.replicas = connect(), MailServer(), []
        rabbit.publish_orders(QUEUE, 0, QUEUE)
        self.add_replica()

    def add_replica(self):
        self.replicas.append(self._start(QUEUE, [*CONSUMERS["mail"], QUEUE], len(self.replicas)))

    def publish(self, order=1):
        """A single copy, so that a loss shows."""
        rabbit.publish(self._channel, QUEUE, f"order-{order}", order_body(order))

    def start(self):
        for replica in self.replicas:
            replica.start()

    def kill(self):
        for replica in self.replicas:
            replica.kill()
        self.server.release()

    def start_later(self):
        """Ends the leases, which is safe only while no replica is running."""
        wait_until(lambda: not self.database.rows(
            "SELECT pid FROM pg_stat_activity WHERE usename = 'app'"), "the sessions have ended")
        self.database.execute("SELECT idem_age('11 min')")
        self.start()

    def kill_at(self, step, provoke):
        if step in (UNSENT, SENT):
            self.server.stall_at = step
            provoke()
            wait_until(lambda: self.server.is_stalled, f"it waits {step}")
            self.kill()
            return
        event, condition = TRIGGERS[step]
        self.database.execute(f"""
            CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN IF {condition} THEN PERFORM pg_advisory_xact_lock(1); END IF; RETURN NULL; END $$;
            CREATE CONSTRAINT TRIGGER held AFTER {event} FOR EACH ROW EXECUTE FUNCTION hold()""")
        self.database.execute("SELECT pg_advisory_lock(1)")
        provoke()
        wait_until(lambda: self.database.rows(
            "SELECT pid FROM pg_stat_activity WHERE wait_event = 'advisory'"), f"it waits {step}")
        self.kill()
        self.database.execute("SELECT pg_advisory_unlock(1)")
        self.database.execute("DROP FUNCTION hold CASCADE")

    def redeliver_within_lease(self):
        """Leaves the mail to the sweeper alone."""
        self.start()
        self.await_error("an earlier attempt")
        wait_until(lambda: rabbit.queues()[QUEUE] == 0, "the message is acknowledged")
        self.kill()

    def await_error(self, text):
        wait_until(lambda: self.database.rows("SELECT id FROM idem_outbox WHERE error ~ %s", text),
                   f'the mail has the error "{text}"')

    def await_mails(self, count):
        wait_until(lambda: len(self.server.mails) >= count, f"{count} mails are sent")

    def check_mails(self, orders):
        wait_until(lambda: self.database.value(
            """SELECT (SELECT count(*) FROM idem_inbox WHERE attempt IS NULL) = %s
               AND NOT EXISTS (SELECT FROM idem_outbox)
               AND NOT EXISTS (SELECT FROM idem_backlog WHERE received + retrying > 0)""", orders),
            "nothing is left to retry or to send")
        assert self.server.mails == collections.Counter(range(1, orders + 1))

    def check_one_mail(self):
        """A second order follows any copy of the first that is still in the queue."""
        self.check_mails(1)
        self.publish(2)
        self.check_mails(2)
        assert self.replicas[0].stop() == 0


@pytest.fixture
def mailer(database, channel, start, directory, monkeypatch):
    monkeypatch.setenv("MAIL_LOG", str(directory / "mail.log"))
    mailer = Mailer(channel, start)
    yield mailer
    mailer.server.controller.stop()


@pytest.mark.parametrize("plan", PLANS, ids=", and ".join)
def test_one_mail_is_sent_after_a_kill(mailer, plan):
    mailer.kill_at(plan[0], mailer.publish)
    for step in plan[1:]:
        mailer.kill_at(step, mailer.start_later)
    mailer.start_later()
    mailer.check_one_mail()


def test_a_redelivery_within_the_lease_leaves_the_mail_to_the_sweeper(mailer):
    mailer.kill_at(UNSENT, mailer.publish)
    mailer.redeliver_within_lease()
    assert not mailer.server.mails
    mailer.start_later()
    mailer.check_one_mail()


def test_the_log_may_be_missing_for_a_while_and_then_rotated(mailer):
    mailer.kill_at(SENT, mailer.publish)
    # Otherwise the redelivery races with the sweeper, and the loser hides the error with its own.
    mailer.redeliver_within_lease()
    away = mailer.server.log.rename(mailer.server.log.with_name("away.log"))
    mailer.start_later()
    mailer.await_error("unknown")
    mailer.kill()
    away.rename(f"{mailer.server.log}.1")
    mailer.start_later()
    mailer.check_one_mail()


def test_the_mail_server_may_be_away_for_a_while(mailer):
    mailer.server.controller.stop()
    mailer.publish()
    mailer.await_error("refused")
    mailer.server.start()
    mailer.kill()
    mailer.start_later()
    mailer.check_one_mail()


def test_a_refused_mail_is_parked_until_it_is_replayed(mailer, database):
    mailer.server.refusal = "550 no such user"
    mailer.publish()
    mailer.await_error("no such user")
    assert database.rows("SELECT reason, state FROM idem_attention") == [("unsent", "parked")]
    mailer.server.refusal = None
    database.execute("SELECT idem_replay(%s)", [QUEUE])
    mailer.check_one_mail()


def test_two_replicas_send_each_mail_once_through_kills_and_a_crash(mailer, server):
    mailer.add_replica()
    mailer.kill()
    orders = rabbit.publish_orders(QUEUE, MANY, QUEUE)
    for step in (UNSENT, SENT) * 2:
        goal = len(mailer.server.mails) + random.randrange(1, orders // 10)
        mailer.start()
        mailer.await_mails(goal)
        mailer.kill_at(step, lambda: None)
    goal = len(mailer.server.mails) + 1
    mailer.start()
    mailer.await_mails(goal)

    server.crash()
    server.start()
    mailer.database = connect()
    wait_until(lambda: rabbit.queues()[QUEUE] == 0, "the queue is empty")
    mailer.kill()
    mailer.start_later()
    mailer.check_mails(orders)
    assert mailer.database.value(
        "SELECT bool_and(completed_at IS NOT NULL) AND max(attempt) > 1 FROM idem_inbox")
