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
import json
import os
import smtplib
import sys
import uuid
from typing import cast

import pika
import psycopg
from idem_inbox import InvalidMessage, Message, RetryLater
from idem_inbox.psycopg import Inbox

SMTP_TIMEOUT = 1  # for each answer; a real mail server may take minutes
LEASE = 10  # seconds: more than eight answers
queue = sys.argv[1]
inbox = Inbox(psycopg.connect(), queue, fingerprint="json", attempts=10, store_dead=False)


def mail_id(message: Message) -> str:
    """A message id may contain anything; a mail header and a log line may not."""
    return f"<{uuid.uuid5(uuid.NAMESPACE_URL, str(message.id))}@bookstore.example>"


def order_id(message: Message) -> int:
    try:
        number = json.loads(cast(bytes, message.body))["data"]["order_id"]
    except (ValueError, TypeError, KeyError, RecursionError):
        number = None
    if not isinstance(number, int) or not 0 <= number < 2 ** 31:
        raise InvalidMessage("the message has no valid order_id")
    return number


def send(message: Message) -> None:
    """RetryLater and InvalidMessage say that no mail was sent. After other errors it may be."""
    mail = email.message.EmailMessage()
    mail["Message-ID"] = mail_id(message)
    mail["From"] = "orders@bookstore.example"
    mail["To"] = "reader@example.org"
    mail["Subject"] = f"Your order {order_id(message)}"
    mail.set_content("We have received your order.")
    try:
        server = smtplib.SMTP("127.0.0.1", int(os.environ["SMTP_PORT"]), timeout=SMTP_TIMEOUT)
    except OSError as error:
        raise RetryLater(error) from error
    with server:
        try:
            server.send_message(mail)
        except smtplib.SMTPRecipientsRefused as error:
            [(code, _)] = error.recipients.values()
            raise (InvalidMessage if code >= 500 else RetryLater)(error) from error
        except smtplib.SMTPDataError as error:
            raise (InvalidMessage if error.smtp_code >= 500 else RetryLater)(error) from error


def was_sent(message: Message) -> bool:
    """Asks the mail server; Postfix, too, logs message-id=<...>."""
    for name in glob.glob(os.environ["MAIL_LOG"] + "*"):  # logrotate may have just been there
        with gzip.open(name) if name.endswith(".gz") else open(name, "rb") as log:
            if any(f"message-id={mail_id(message)}".encode() in line for line in log):
                return True
    return False


broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.confirm_delivery()
broker.basic_qos(prefetch_count=20)
for delivery, properties, body in broker.consume(queue):
    result = inbox.act(Message(properties.message_id, body), send, was_done=was_sent, lease=LEASE)
    if result.verdict == "dead":
        broker.basic_reject(delivery.delivery_tag, requeue=False)
        continue
    if result.verdict == "retry":
        # Comes back later; mandatory, or it is lost if there is no such queue.  The broker
        # refuses another sender's user, and drops what was dead in this queue before.
        properties.user_id = None
        (properties.headers or {}).pop("x-death", None)
        broker.basic_publish("", queue + ".retry", body, properties, mandatory=True)
    broker.basic_ack(delivery.delivery_tag)
