#!/usr/bin/python3
"""Claims what the broker delivered, up to 50 messages, in one call and works
in one transaction; the commit is shared by all of them.  A message whose work
fails is given back with idem_release(), and the others still commit.

    AMQP_URL=amqp://... PGHOST=... batch.py QUEUE
"""
import os
import sys

import pika
import psycopg

from poison import PoisonError, is_outage, retry, text

SIZE = 50  # a savepoint each; more than 64 per transaction slow down other sessions
queue = sys.argv[1]
database = psycopg.connect("", autocommit=True)


def work(message_id, body):
    """Returns "claimed", or the error after releasing the claim."""
    try:
        with database.transaction():  # a savepoint
            database.execute(
                """INSERT INTO reservation
                   SELECT %s, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
                   FROM (SELECT %s::jsonb->'data') AS message (d)""",
                (queue, body),
            )
    except Exception as error:
        if is_outage(error):
            raise
        # The claim precedes the savepoint, so it would commit without its work.
        database.execute("SELECT idem_release(%s, %s)", (message_id, queue))
        return error
    return "claimed"


def process(batch):
    """Returns each message's outcome or error, in the order of the batch."""
    ids = [text(properties.message_id) for _, properties, _ in batch]
    bodies = [text(body) for _, _, body in batch]
    with database.transaction():
        outcomes = [
            outcome
            for (outcome,) in database.execute(
                """SELECT outcome FROM idem_claim_many(%s, %s,
                       ARRAY(SELECT idem_fingerprint(body::jsonb)
                             FROM unnest(%s::text[]) WITH ORDINALITY AS u (body, nr)
                             ORDER BY nr))""",
                (ids, queue, bodies),
            )
        ]
        for i, outcome in enumerate(outcomes):
            if outcome == "claimed":
                outcomes[i] = work(ids[i], bodies[i])
        database.execute("SELECT idem_complete()")
    return outcomes


def process_alone(message):
    [outcome] = process([message])
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def handle(batch):
    try:
        outcomes = process(batch)
    except Exception as error:
        if is_outage(error):
            raise
        # The claim or the commit failed, and any message may be the cause.
        outcomes = [error] * len(batch)
    for message, outcome in zip(batch, outcomes):
        if isinstance(outcome, Exception):
            try:
                outcome = retry(process_alone, message)
            except PoisonError:
                outcome = "poison"
        if outcome in ("claimed", "duplicate"):
            broker.basic_ack(message[0].delivery_tag)
        else:
            broker.basic_reject(message[0].delivery_tag,
                                requeue=outcome not in ("mismatch", "poison"))


broker = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
broker.basic_qos(prefetch_count=SIZE)
batch = []
for message in broker.consume(queue, inactivity_timeout=0.1):
    if message[0] is not None:
        batch.append(message)
    if batch and (message[0] is None or len(batch) == SIZE):
        handle(batch)
        batch = []
