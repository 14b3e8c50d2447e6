#!/usr/bin/python3
"""Sends one email for each order.

    AMQP_URL=amqp://... PGHOST=... SMTP_PORT=25 MAIL_LOG=/var/log/mail.log mail.py QUEUE

An email cannot be rolled back, so it is an effect, which runs after the handler's commit.
If that is interrupted, the mail server's log tells whether the email was sent.
"""
import glob
import gzip
import json
import os
import smtplib
import sys
from email.message import EmailMessage
from typing import cast

from idem_inbox import Effect, InvalidMessage, Message, Outgoing, RetryLater
from idem_inbox.rabbitmq import consume
from psycopg import Connection

SMTP_TIMEOUT = 10  # seconds for each answer; a remote mail server may take minutes
# An email takes up to eight answers, so after this long, nothing of it is still on its way.
LEASE = 10 * SMTP_TIMEOUT


def confirm_order(tx: Connection[object], message: Message) -> None:
    """The handler. A real one would look up the customer's address through tx."""
    try:
        order = json.loads(cast(bytes, message.body))["data"]["order_id"]
    except (ValueError, TypeError, KeyError, RecursionError):
        order = None
    if not isinstance(order, int) or not 0 <= order < 2 ** 31:
        raise InvalidMessage("the message has no valid order_id")
    message.send("email", "We have reserved your book.",
                 {"to": "reader@example.org", "subject": f"Your order {order}"})


def mail_id(outgoing: Outgoing) -> str:
    return f"<{outgoing.idempotency_key}@bookstore.example>"


def send(outgoing: Outgoing) -> None:
    """RetryLater and InvalidMessage say that nothing was sent. Other errors leave it unknown."""
    mail = EmailMessage()
    mail["Message-ID"] = mail_id(outgoing)
    mail["From"] = "orders@bookstore.example"
    mail["To"] = outgoing.headers["to"]
    mail["Subject"] = outgoing.headers["subject"]
    mail.set_content(cast(bytes, outgoing.body).decode())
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


def was_sent(outgoing: Outgoing) -> bool | None:
    """Postfix logs message-id=<...> for each email. Without a log, the answer is unknown."""
    names = glob.glob(os.environ["MAIL_LOG"] + "*")  # logrotate may have just been there
    for name in names:
        with gzip.open(name) if name.endswith(".gz") else open(name, "rb") as log:
            if any(f"message-id={mail_id(outgoing)}".encode() in line for line in log):
                return True
    return False if names else None


consume(os.environ["AMQP_URL"], sys.argv[1], confirm_order, fingerprint="json",
        effects={"email": Effect(send, was_done=was_sent, lease=LEASE)})
