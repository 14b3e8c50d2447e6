"""examples/bookstore/mail.py: every mail is sent once, at whichever step the consumer dies."""
import collections
import json
import os
import random
import subprocess

import pika

from lib import (EXAMPLES, MESSAGE_COUNT, Consumer, connect, create_database, equal, finish, ok,
                 queues, restart_server, wait_until)
from mail_server import MAIL_LOG, SENT, UNSENT, MailServer

QUEUE = "mail"
COMMAND = [EXAMPLES + "/bookstore/mail.py", QUEUE]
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


def value(query, *values):
    return database.execute(query, values).fetchone()[0]


def publish(order):
    """A single copy, so that a loss shows."""
    with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as broker:
        broker.channel().basic_publish("", QUEUE, json.dumps({"data": {"order_id": order}}),
                                       pika.BasicProperties(message_id=f"order-{order}"))


def kill_all():
    for consumer in consumers:
        consumer.kill()
    server.release()


def start_later():
    """Ends the leases, which is safe only while no consumer is running."""
    wait_until(lambda: not value("SELECT count(*) FROM pg_stat_activity WHERE application_name"
                                 " LIKE %s", QUEUE + " %"), "the end of the sessions")
    database.execute("SELECT idem_age('11 min')")
    for consumer in consumers:
        consumer.start()


def kill_at(step, provoke):
    if step in (UNSENT, SENT):
        server.stall_at = step
        provoke()
        wait_until(lambda: server.is_stalled, step)
        kill_all()
        return
    event, condition = TRIGGERS[step]
    database.execute(
        f"""CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN IF {condition} THEN PERFORM pg_advisory_xact_lock(1); END IF; RETURN NULL; END $$;
            CREATE CONSTRAINT TRIGGER held AFTER {event} FOR EACH ROW EXECUTE FUNCTION hold()""")
    database.execute("SELECT pg_advisory_lock(1)")
    provoke()
    wait_until(lambda: value("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'"),
               step)
    kill_all()
    database.execute("SELECT pg_advisory_unlock(1)")
    database.execute("DROP FUNCTION hold CASCADE")


def is_settled(orders):
    """Whether so many orders are processed, with nothing left to retry or send."""
    return value("""SELECT (SELECT count(*) FROM idem_inbox WHERE attempt IS NULL) = %s
                    AND NOT EXISTS (SELECT FROM idem_outbox)
                    AND NOT EXISTS (SELECT FROM idem_backlog WHERE received + retrying > 0)""",
                 orders)


def wait_for_error(text):
    wait_until(lambda: value("SELECT count(*) FROM idem_outbox WHERE error LIKE %s", f"%{text}%"),
               f"the error {text}")


def expect_one_mail(order, name):
    wait_until(lambda: is_settled(order), name)
    equal(server.mails[order], 1, name + ": one mail")


def test_kills(order, plan):
    kill_at(plan[0], lambda: publish(order))
    for step in plan[1:]:
        kill_at(step, start_later)
    start_later()
    expect_one_mail(order, "killed " + ", and ".join(plan))


def redeliver_within_lease():
    """Leaves the mail to the sweeper alone."""
    consumers[0].start()
    wait_for_error("an earlier attempt")
    wait_until(lambda: queues()[QUEUE] == 0, "the acknowledgement")
    kill_all()


def test_restart_within_lease(order):
    kill_at(UNSENT, lambda: publish(order))
    redeliver_within_lease()
    equal(server.mails[order], 0, "during the lease, the redelivery sends nothing")
    start_later()
    expect_one_mail(order, "the sweeper takes over")


def test_missing_log(order):
    kill_at(SENT, lambda: publish(order))
    # Otherwise the redelivery races with the sweeper, and the loser hides the error with its own.
    redeliver_within_lease()
    away = os.path.join(os.path.dirname(MAIL_LOG), "away.log")
    os.rename(MAIL_LOG, away)
    start_later()
    wait_for_error("unknown")
    kill_all()
    os.rename(away, MAIL_LOG + ".1")
    start_later()
    expect_one_mail(order, "the log is missing for a while, and then rotated")


def test_server_away(order):
    server.controller.stop()
    publish(order)
    wait_for_error("refused")
    server.start()
    kill_all()
    start_later()
    expect_one_mail(order, "the mail server is away for a while")


def test_refusal(order):
    server.refusal = "550 no such user"
    publish(order)
    wait_for_error("no such user")
    equal(database.execute("SELECT reason, state FROM idem_attention").fetchall(),
          [("unsent", "parked")], "a refused mail is parked")
    server.refusal = None
    database.execute("SELECT idem_replay(%s)", [QUEUE])
    expect_one_mail(order, "and replayed")


def test_load(earlier):
    global database
    orders = MANY * 4 // 5
    server.mails.clear()
    consumers.append(Consumer(QUEUE, 2, COMMAND))
    kill_all()
    subprocess.run([EXAMPLES + "/publish.py", QUEUE, str(MANY), QUEUE], check=True)
    for step in (UNSENT, SENT) * 2:
        goal = len(server.mails) + random.randrange(1, orders // 10)
        for consumer in consumers:
            consumer.start()
        wait_until(lambda goal=goal: len(server.mails) >= goal, "more mails")
        kill_at(step, lambda: None)
    goal = len(server.mails) + 1
    for consumer in consumers:
        consumer.start()
    wait_until(lambda: len(server.mails) >= goal, "more mails")
    restart_server()
    database = connect()
    wait_until(lambda: queues()[QUEUE] == 0, "an empty queue", 180)
    kill_all()
    start_later()
    wait_until(lambda: is_settled(earlier + orders), "the last mails", 180)
    equal(server.mails, collections.Counter(range(1, orders + 1)),
          "two replicas, duplicates, kills and a crash of the server: every mail exactly once")
    ok(value("SELECT bool_and(completed_at IS NOT NULL) AND max(attempt) > 1 FROM idem_inbox"),
       "all records are completed, some by a later attempt")


create_database("mail")
os.environ["PGDATABASE"] = "mail"
database = connect()
subprocess.run([EXAMPLES + "/publish.py", QUEUE, "0", QUEUE], check=True)
server = MailServer()
consumers = [Consumer(QUEUE, 1, COMMAND)]
try:
    for number, each in enumerate(PLANS, 1):
        test_kills(number, each)
    for test in (test_restart_within_lease, test_missing_log, test_server_away, test_refusal):
        number += 1
        test(number)
    equal(set(server.mails.values()), {1}, "no mail was sent again later")
    consumers[0].terminate()
    equal(consumers[0].process.wait(60), 0, "after SIGTERM, it exits with status 0")
    test_load(number)
finally:
    for process in consumers:
        process.kill()
    server.controller.stop()
finish()
