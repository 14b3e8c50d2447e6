#!/usr/bin/python3
"""Claim, work and commit in one round trip: asyncpg, one statement.

Reads messages, and says what to tell the broker; see ../README.md.  If the
connection is lost the program ends, and the broker redelivers.
"""
import asyncio
import sys

import asyncpg


async def process(database, message_id, order_id, title):
    await database.execute(
        """INSERT INTO reservation SELECT 'orders', $2, $3, 1
           WHERE (SELECT idem_complete()
                  FROM idem_claim_strict($1::text, 'orders', idem_fingerprint($3::text),
                                         max_wait => '1 s'))""",
        message_id, int(order_id), title)


async def main():
    database = await asyncpg.connect()
    for line in sys.stdin:
        message = line.split()
        answer = "ack"
        try:
            await process(database, *message)
        except asyncpg.PostgresError as error:
            if database.is_closed():
                raise
            if error.sqlstate != "ID001":
                answer = "dead" if error.sqlstate.startswith(("ID005", "22", "23")) else "requeue"
        except ValueError:
            answer = "dead"
        print(answer, message[0], flush=True)


asyncio.run(main())
