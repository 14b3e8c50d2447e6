// Publishes the messages that handlers have stored.

import type { Database, Rows } from './database.js';
import { UsageError } from './errors.js';
import { interval } from './sql.js';
import type { Outgoing } from './types.js';

interface Unsent {
  id: string;
  destination: string;
  body: Uint8Array;
  headers: string | null;
  /** Of the incoming message. */
  key: string;
}

async function publishAll<Tx>(db: Database<Tx>, { rows }: Rows<Unsent>) {
  const { publish } = db.options;
  if (!publish) throw new UsageError('the inbox has no publish callback');
  const published: string[] = [];
  const errors = new Map<string, unknown>();
  for (const { id, destination, body, headers, key } of rows) {
    if (errors.has(key)) continue; // keeps one handler's messages in order
    try {
      await publish({
        id, destination, body: Buffer.from(body),
        headers: JSON.parse(headers ?? '{}') as Outgoing['headers'],
      });
      published.push(id);
    } catch (error) {
      errors.set(key, error);
    }
  }
  return { published, errors };
}

/** Returns the errors by incoming message. */
export async function resend<Tx>(db: Database<Tx>, keys: string[]): Promise<Map<string, unknown>> {
  if (keys.length === 0) return new Map();
  try {
    const { published, errors } = await publishAll(db, await db.commit(
      (tx) => db.query<Unsent>(tx, db.sql.unsent, [...new Set(keys)], db.consumer)));
    if (published.length > 0) await db.commit((tx) => db.query(tx, db.sql.sent, published));
    return errors;
  } catch (error) {
    return new Map(keys.map((key) => [key, error]));
  }
}

export async function sweep<Tx>(db: Database<Tx>, olderThanMs: number): Promise<number> {
  for (let total = 0; ;) {
    const { published, errors } = await db.commit(async (tx) => {
      const round = await publishAll(
        db, await db.query<Unsent>(tx, db.sql.unsentNext, db.consumer, interval(olderThanMs)));
      if (round.published.length > 0) await db.query(tx, db.sql.sent, round.published);
      return round;
    });
    total += published.length;
    if (published.length > 0) continue;
    if (errors.size > 0) throw errors.values().next().value;
    return total;
  }
}
