"""The SMTP server for examples/bookstore/mail.py."""
import asyncio
import collections
import email
import os
import smtplib
from pathlib import Path

import aiosmtpd.controller
from settings import port

SMTP_PORT = port("SMTP")
# The steps at which it can hold a client.
UNSENT, SENT = "before the mail is accepted", "after the mail is accepted"


class MailServer:
    """Logs as Postfix does. It can stall until its client is gone, or refuse a mail."""

    def __init__(self):
        self.mails = collections.Counter()  # by order
        self.stall_at, self.is_stalled, self.refusal = None, False, None
        self.log = Path(os.environ["MAIL_LOG"])
        self.log.touch()
        self.start()

    def start(self):
        self.controller = aiosmtpd.controller.Controller(
            self, hostname="127.0.0.1", port=SMTP_PORT, ready_timeout=60)
        self.controller.start()

    async def reach(self, step):
        while self.stall_at == step:
            self.is_stalled = True
            await asyncio.sleep(0.02)

    def release(self):
        self.stall_at = None
        # Its answer comes after it has read what the killed clients wrote.
        smtplib.SMTP("127.0.0.1", SMTP_PORT).quit()
        self.is_stalled = False

    async def handle_MAIL(self, _server, _session, envelope, address, _options):
        await self.reach(UNSENT)
        envelope.mail_from = address
        return "250 OK"

    async def handle_DATA(self, _server, _session, envelope):
        if self.refusal:
            return self.refusal
        mail = email.message_from_bytes(envelope.content)
        self.mails[int(mail["Subject"].split()[-1])] += 1
        with self.log.open("a") as log:
            log.write(f"cleanup: message-id={mail['Message-ID']}\n")
        await self.reach(SENT)
        return "250 OK"
