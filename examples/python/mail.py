#!/usr/bin/python3
"""Sends a mail for each message: what cannot be rolled back takes two phases.

    AMQP_URL=amqp://... PGHOST=... SMTP_PORT=25 MAIL_LOG=/var/log/mail.log mail.py QUEUE

The Message-ID of the mail is made from the message's id, so the mail server's
log tells whether an attempt that died got as far as sending.  The lease is
longer than all waits for the mail server together: when it has run out, nothing
of the old attempt is on its way any more.
"""
import email.message
import glob
import gzip
import os
import smtplib
import sys
import uuid

import pika
import psycopg

from poison import PoisonError, retry, text

SMTP_TIMEOUT = 1  # for each answer; a real mail server may take minutes
LEASE = "10 seconds"  # more than eight answers
queue = sys.argv[1]
database = psycopg.connect("", autocommit=True)  # each call a transaction


def call(function, *arguments):
    marks = ", ".join(["%s"] * len(arguments))
    return database.execute(f"SELECT {function}({marks})", arguments).fetchone()[0]


def mail_id(message_id):
    """A message id may contain anything; a mail header and a log line may not."""
    return f"<{uuid.uuid5(uuid.NAMESPACE_URL, message_id)}@bookstore.example>"


def send(message_id, order_id):
    mail = email.message.EmailMessage()
    mail["Message-ID"] = mail_id(message_id)
    mail["From"] = "orders@bookstore.example"
    mail["To"] = "reader@example.org"
    mail["Subject"] = f"Your order {order_id}"
    mail.set_content("We have received your order.")
    with smtplib.SMTP("127.0.0.1", int(os.environ["SMTP_PORT"]), timeout=SMTP_TIMEOUT) as server:
        server.send_message(mail)


def was_sent(message_id):
    """Asks the mail server; Postfix, too, logs message-id=<...>."""
    for name in glob.glob(os.environ["MAIL_LOG"] + "*"):  # logrotate may have just been there
        with (gzip.open if name.endswith(".gz") else open)(name, "rb") as log:
            if any(f"message-id={mail_id(message_id)}".encode() in line for line in log):
                return True
    return False


def process(message_id, body):
    # Validate before anything is begun.
    message_id, body = text(message_id), text(body)
    [order_id] = database.execute("SELECT (%s::jsonb->'data'->>'order_id')::int", [body]).fetchone()
    if order_id is None:
        raise PoisonError("the message has no order_id")
    outcome, attempt = database.execute(
        "SELECT * FROM idem_begin(%s, %s, idem_fingerprint(%s::jsonb), lease => %s)",
        (message_id, queue, body, LEASE),
    ).fetchone()
    if outcome == "needs_reconciliation":
        attempt = call("idem_takeover", message_id, queue, LEASE)
        if attempt is None:
            return "in_progress"  # somebody else has taken it over
    elif outcome != "claimed":
        return outcome
    if outcome == "claimed" or not was_sent(message_id):
        try:
            send(message_id, order_id)
        except (smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError) as error:
            # The server refused this mail, so it is safe to try again.  After any
            # other error it may have been sent, and the attempt stays open.
            database.execute(
                "SELECT idem_abandon(%s, %s, attempt => %s)", (message_id, queue, attempt)
            )
            raise RuntimeError(f"mail refused: {error}") from error
    database.execute(
        "SELECT idem_complete(%s, %s, attempt => %s)", (message_id, queue, attempt)
    )
    return "claimed"


def on_message(channel, method, properties, body):
    try:
        outcome = retry(process, properties.message_id, body)
    except PoisonError as error:
        print(repr(properties.message_id), error, file=sys.stderr)
        outcome = "poison"
    if outcome in ("mismatch", "poison"):
        channel.basic_reject(method.delivery_tag, requeue=False)
        return
    if outcome not in ("claimed", "duplicate"):
        # Comes back later; mandatory, or it is lost if there is no such queue.  The broker
        # refuses another sender's user, and drops what was dead in this queue before.
        properties.user_id = None
        (properties.headers or {}).pop("x-death", None)
        channel.basic_publish("", queue + ".retry", body, properties, mandatory=True)
    channel.basic_ack(method.delivery_tag)


broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.confirm_delivery()
broker.basic_qos(prefetch_count=20)
broker.basic_consume(queue, on_message)
broker.start_consuming()
