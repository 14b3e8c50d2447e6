// Parks messages that cannot be stored whole.

import { randomUUID } from 'node:crypto';
import { inspect } from 'node:util';
import { describe } from '../messages/error_text.js';
import { CommitNotConfirmed, classify } from '../messages/errors.js';
import { isTooLargeToRetry } from '../messages/sizes.js';
import { bytesOf, keyOf } from '../messages/values.js';
import type { Message } from '../types.js';
import type { Database } from './database.js';

/** Commits work that creates the record of newId. That record proves a commit that was not confirmed. */
export async function commitRecord<Tx, T>(db: Database<Tx>, newId: string, work: (tx: Tx) => Promise<T>): Promise<T> {
  let done: { result: T } | undefined;
  try {
    return await db.commit(async (tx) => (done = { result: await work(tx) }).result);
  } catch (error) {
    if (error instanceof CommitNotConfirmed && done && await db.call(db.sql.hasRecord, newId)) return done.result;
    throw error;
  }
}

/** With a key, the letter also takes its place in that key's line. */
export async function storeIfNew<Tx>(
  db: Database<Tx>, message: Message, reason: string, key: string | null = null,
): Promise<boolean> {
  try {
    const names = [keyOf(message), db.consumer];
    return await commitRecord(db, keyOf(message), async (tx) => {
      const isStored = await db.value(tx, db.sql.deadIfNew, ...names, reason, bytesOf(message.body)) === true;
      if (isStored && key !== null) await db.query(tx, db.sql.setKey, ...names, key);
      return isStored;
    });
  } catch (error) {
    if (classify(error) !== 'invalid') throw error;
    return false;
  }
}

export function newSubstituteId(): string {
  return `substitute:${randomUUID()}`;
}

/**
 * Parks the body under a generated id, and with it the headers' JSON if the inbox takes that. Repeating
 * it with the same substitute stores no second letter.
 */
export async function storeAsSubstitute<Tx>(
  db: Database<Tx>, id: unknown, reason: string, body: Buffer | null,
  { substituteId = newSubstituteId(), headers }: { substituteId?: string; headers?: string } = {},
): Promise<void> {
  const park = (statement: string, ...more: unknown[]) => commitRecord(db, substituteId,
    (tx) => db.query(tx, statement, substituteId, db.consumer, `id ${describe(inspect(id))}: ${reason}`, body, ...more));
  if (headers !== undefined && !isTooLargeToRetry(body)) {
    try {
      await park(db.sql.fail, headers, null, false);
      return;
    } catch (error) {
      if (classify(error) !== 'invalid') throw error;
    }
  }
  await park(db.sql.deadIfNew);
}
