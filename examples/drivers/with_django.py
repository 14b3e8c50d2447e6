#!/usr/bin/python3
"""Django: use an outermost `atomic()` on the alias that the work writes to"""
import os
import sys
import uuid

import django
from django.conf import settings
from django.db import DatabaseError, connections, models, router, transaction

DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(DATABASES={"default": DATABASE, "another": DATABASE})
django.setup()
consumer = sys.argv[1]


class Reservation(models.Model):
    order_id = models.IntegerField(primary_key=True)
    consumer = models.TextField(default=consumer)
    title = models.TextField(default="Dune")
    copies = models.IntegerField(default=1)

    class Meta:
        app_label = "bookstore"
        db_table = "reservation"


def writer():
    """The alias that the work goes to, which a router may choose."""
    return router.db_for_write(Reservation)


def own_transaction():
    """The caller acknowledges next, so this must really commit."""
    if not transaction.get_autocommit(writer()):
        raise RuntimeError("a transaction is already open")
    return transaction.atomic(writer())


def claim(message_id):
    with connections[writer()].cursor() as cursor:
        cursor.execute("SELECT idem_claim(%s, %s)", [message_id, consumer])
        return cursor.fetchone()[0]


def process(message_id, work):
    with own_transaction():
        outcome = claim(message_id)
        if outcome == "claimed":
            work()
            connections[writer()].cursor().execute("SELECT idem_complete()")
    return outcome


def reserve(order_id):
    Reservation.objects.create(order_id=order_id)


def fail():
    reserve(2)
    raise RuntimeError("the handler fails")


def swallow():
    try:
        connections[writer()].cursor().execute("SELECT 1 / 0")
    except DatabaseError:
        pass


def work_beside_a_copy():
    reserve(2)
    with connections["another"].cursor() as copy:
        copy.execute("SELECT idem_claim('order-2', %s, max_wait => '0')", [consumer])
        print("a copy meanwhile:", *copy.fetchone())


message = uuid.UUID("0192f0c1-7b1e-7cc2-9d5e-5d0f2b8f6c11")
print("uuid:", process(message, lambda: reserve(1)))
print("the same as text:", process(str(message), fail))
try:
    process("order-2", fail)
except RuntimeError as error:
    print("rolled back:", error)
try:
    process("order-2", swallow)
except DatabaseError:
    print("rolled back: the handler swallows an error")
print("redelivered:", process("order-2", work_beside_a_copy))

with own_transaction(), connections[writer()].cursor() as cursor:
    cursor.execute("SELECT * FROM idem_claim_many(%s, %s)", [["order-2", "order-3"], consumer])
    batch = cursor.fetchall()
    for i, (message_id, outcome) in enumerate(batch):
        if outcome != "claimed":
            continue
        try:
            with transaction.atomic(writer()):
                reserve(int(message_id[6:]))
        except DatabaseError:
            # The claim precedes the savepoint, so give it back.
            cursor.execute("SELECT idem_release(%s, %s)", (message_id, consumer))
            batch[i] = (message_id, "released")
    cursor.execute("SELECT idem_complete()")
print("batch:", *(outcome for _, outcome in batch))

try:
    claim("order-4")
except DatabaseError as error:
    print("without a transaction:", error.__cause__.pgcode)
