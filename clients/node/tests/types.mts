// Compiled, not run, by "installed": the adapters infer their libraries' types.

import type { PGlite } from '@electric-sql/pglite';
import { drizzle } from 'drizzle-orm/node-postgres';
import { pgTable, text } from 'drizzle-orm/pg-core';
import { Inbox, type Outgoing, Runner } from 'idem-inbox';
import { fromDrizzle, send as sendInDrizzle } from 'idem-inbox/drizzle';
import { fromKysely, send as sendInKysely } from 'idem-inbox/kysely';
import { createTestDatabase, fromPGlite, send as sendInPGlite } from 'idem-inbox/pglite';
import { consume, relay } from 'idem-inbox/rabbitmq';
import { type Kysely, type Transaction } from 'kysely';
import type { Pool } from 'pg';

interface Tables { reservation: { title: string } }
declare const pool: Pool;
declare const kysely: Kysely<Tables>;
const reservation = pgTable('reservation', { title: text().notNull() });

const first = new Inbox(fromDrizzle(drizzle(pool, { schema: { reservation } })), 'c', {
  publish: ({ body }) => { body.readUInt8(); },
});
const { value } = await first.process({ id: 1 }, (tx) => tx.query.reservation.findMany());
value satisfies { title: string }[] | undefined;
// @ts-expect-error: no such table
await first.process({ id: 1 }, (tx) => tx.query.missing);

const second = new Inbox(fromKysely(kysely, pool), 'c', {
  publish: ({ body }: Outgoing<Buffer | null>) => { body?.readUInt8(); },
});
const reserve = (tx: Transaction<Tables>, { body }: { body: string }) =>
  tx.insertInto('reservation').values({ title: body }).execute();
await second.process({ id: 1, body: 'Dune' }, reserve);
await second.runDue(reserve);
await second.act({ id: 1 }, () => Promise.resolve(7), { onDone: (_, __, paid) => paid?.toFixed() });
await second.act({ id: 1 }, async () => {}, { onDone: (tx) => tx.selectFrom('reservation') });
// @ts-expect-error: no onDone takes the value
await second.act({ id: 1 }, () => Promise.resolve(7));
// @ts-expect-error: a publisher returns nothing
new Inbox(fromKysely(kysely, pool), 'c', { publish: () => true });
// @ts-expect-error: so does an effect
new Runner(fromKysely(kysely, pool), 'c', reserve, { effects: { email: () => fetch('') } });
// @ts-expect-error: in either form
new Runner(fromKysely(kysely, pool), 'c', reserve, { effects: { email: { perform: async () => false } } });

const runner = new Runner(fromKysely(kysely, pool), 'c', reserve);
await runner.handle({ id: 1, body: 'Dune', redelivered: true });
await consume('amqp://', 'q',
  (tx, { body, send }) => tx.query(body.toString()).then(() => send('q', body)));
await consume('amqp://', 'q',
  (tx, { body }) => tx.insert(reservation).values({ title: body.toString() }),
  { database: fromDrizzle(drizzle(pool)) });

await consume('amqp://', 'q', (_, { properties, key }) => properties.routingKey ?? key, {
  findId: ({ body }) => body.toString('hex'),
  publish: ({ properties }) => { properties.type?.trim(); },
  effects: { email: ({ idempotencyKey }) => { idempotencyKey.trim(); }, pay: { perform: async ({ body }) => { body.readUInt8(); } } },
});
// @ts-expect-error: the key belongs in the second argument
await runner.handle({ id: 1, key: 'k' });
await drizzle(pool).transaction((tx) => sendInDrizzle(tx, 'web', 'q', '', { properties: { key: 'k' } }));
await consume('amqp://', 'q', (_, { send }) => send('pay', '', {}, { orderingKey: 7, isEffect: true }), {
  mandatory: false,
  publishConcurrency: 10,
  effects: { pay: { perform: ({ properties }) => { properties.orderingKey?.trim(); }, concurrency: 4, perSecond: 2, idempotencyWindowMs: 86_400_000 } },
});
runner.outboxMetrics().effects.pay?.failed satisfies number | undefined;
await kysely.transaction().execute((tx) => sendInKysely(tx, 'web', 'q', null));

const database: PGlite = await createTestDatabase();
await database.transaction((tx) => sendInPGlite(tx, 'web', 'q', ''));
const frozen = new Runner(fromPGlite(database), 'c', (_, { send }) => send('q', '', {}, { idName: 'placed' }),
  { polling: false });
await frozen.runDue(100_000) satisfies boolean;
await relay('amqp://', runner, { exchange: 'events' });
