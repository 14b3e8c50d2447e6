#!/usr/bin/python3
"""Sends one mail for each message: a side effect under the runner.

    AMQP_URL=amqp://... PGHOST=... SMTP_PORT=25 MAIL_LOG=/var/log/mail.log mail.py QUEUE

A mail cannot be rolled back, so the handler only stores it as an outgoing
message.  After the commit the runner publishes that, and again after a crash or
an error.  So the publisher uses act(), as the consumer QUEUE.mailer, which skips
a mail that is recorded as sent.

If an attempt was interrupted, the mail server's log tells whether it got as far
as sending.  The lease is longer than all waits for the mail server together:
when it has run out, nothing of the old attempt is on its way any more.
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

from idem_inbox import InvalidMessage, Message, Outgoing, RetryLater
from idem_inbox.psycopg import Inbox, Runner
from idem_inbox.rabbitmq import consume
from psycopg import Connection
from psycopg_pool import ConnectionPool

SMTP_TIMEOUT = 10  # seconds for each answer; a remote mail server may take minutes
LEASE = 10 * SMTP_TIMEOUT  # a mail takes up to eight answers
queue = sys.argv[1]


def order_id(message: Message) -> int:
    try:
        number = json.loads(cast(bytes, message.body))["data"]["order_id"]
    except (ValueError, TypeError, KeyError, RecursionError):
        number = None
    if not isinstance(number, int) or not 0 <= number < 2 ** 31:
        raise InvalidMessage("the message has no valid order_id")
    return number


def confirm_order(tx: Connection[object], message: Message) -> None:
    """The handler. Whatever else it writes through tx commits with the mail."""
    runner.send(tx, message, "reader@example.org", f"Your order {order_id(message)}",
                {"key": message.id})


def publish(outgoing: Outgoing) -> None:
    """Returns once the mail has been sent, now or earlier."""
    # Unlike the outgoing message's id, the key stays the same if the order is processed again.
    mail = Message(outgoing.headers["key"], outgoing.body, headers={"to": outgoing.destination})
    result = mailer.act(mail, send, was_done=was_sent, lease=LEASE)
    if result.verdict == "dead":  # parks the outgoing message
        raise InvalidMessage(result.error or result.outcome)
    if result.verdict == "retry":  # leaves it to the sweeper
        raise RuntimeError(result.error or result.outcome)


def mail_id(message: Message) -> str:
    """A message id may contain anything; a mail header and a log line may not."""
    return f"<{uuid.uuid5(uuid.NAMESPACE_URL, str(message.id))}@bookstore.example>"


def send(message: Message) -> None:
    """RetryLater and InvalidMessage say that no mail was sent. After other errors it may be."""
    assert message.headers and isinstance(message.body, bytes)
    mail = email.message.EmailMessage()
    mail["Message-ID"] = mail_id(message)
    mail["From"] = "orders@bookstore.example"
    mail["To"] = message.headers["to"]
    mail["Subject"] = message.body.decode()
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


def was_sent(message: Message) -> bool | None:
    """Asks the mail server; Postfix, too, logs message-id=<...>. Without a log, it is unknown."""
    names = glob.glob(os.environ["MAIL_LOG"] + "*")  # logrotate may have just been there
    for name in names:
        with gzip.open(name) if name.endswith(".gz") else open(name, "rb") as log:
            if any(f"message-id={mail_id(message)}".encode() in line for line in log):
                return True
    return False if names else None


with ConnectionPool() as pool:
    # The outgoing message is what gets retried or parked, so the mailer neither waits nor stores.
    mailer = Inbox(pool, f"{queue}.mailer", pause=0, store_dead=False)
    runner = Runner("", queue, confirm_order, fingerprint="json", publish=publish)
    consume(os.environ["AMQP_URL"], queue, runner)
