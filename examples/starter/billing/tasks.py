"""A Celery task on the starter inbox. Call it as bill.delay(message_id, {"amount": 5}).

Copy this folder into your Django project, and add "billing" to INSTALLED_APPS. Copy ../inbox.sql
into migrations/, and save the Django recipe of ../README.md here as once.py. Have beat expire ids:

    app.conf.beat_schedule["inbox"] = {"task": "billing.tasks.expire_ids", "schedule": 3600}

A task that always fails is retried without end, so watch Celery's retries and the table of
LostMessage. To repeat a lost message, undo what it wrote, delete its id from inbox.processed, and
send it again. Those writes are repeated if, before the message is set aside, a copy arrives, the
worker dies, or the work's connection fails.
"""
# mypy: allow-untyped-decorators
import itertools
import json
import logging
import time

from celery import shared_task
from celery.worker.request import Request
from django.db import connection, transaction

from .models import Invoice, LostMessage
from .once import LostClaim, once

log = logging.getLogger(__name__)


class Requeued(Request):
    """Keeps a message that Celery would discard, as it can at the hard time limit."""

    def reject(self, requeue: bool = False) -> None:
        super().reject(requeue=True)


# Keep all of these options. Without them, Celery drops a task that fails, times out or is killed.
@shared_task(acks_late=True, reject_on_worker_lost=True, acks_on_failure_or_timeout=False,
             autoretry_for=(Exception,), max_retries=None, retry_backoff=True, Request=Requeued)
def bill(message_id: str, order: dict[str, int]) -> None:
    try:
        once(message_id, lambda: Invoice.objects.create(amount=order["amount"]))
    except LostClaim:
        set_aside(message_id, json.dumps(order, default=str))


def set_aside(message_id: str, body: str) -> None:
    """Waits out any error, because an exception would make Celery repeat the work."""
    log.error("message %s has lost its claim", message_id)
    for failures in itertools.count():
        try:
            time.sleep(min(failures, 10))  # in the try block, because of the soft time limit
            with transaction.atomic(), connection.cursor() as cursor:
                cursor.execute("SET TRANSACTION READ WRITE")  # in case the role is read-only
                LostMessage.objects.get_or_create(message_id=message_id, defaults={"body": body})
            once(message_id, lambda: None)  # makes later copies duplicates
            return
        except Exception:
            log.exception("could not set message %s aside", message_id)
            connection.close()


@shared_task
def expire_ids() -> None:
    while True:
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION READ WRITE")
            cursor.execute("SELECT inbox.idem_maintain()")
            if cursor.fetchone()[0] != "expired":
                return
