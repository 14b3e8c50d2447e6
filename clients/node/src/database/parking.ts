// Parks messages that cannot be stored whole.

import { randomUUID } from 'node:crypto';
import { inspect } from 'node:util';
import { describe } from '../messages/error_text.js';
import { classify } from '../messages/errors.js';
import { isTooLargeToRetry } from '../messages/sizes.js';
import { bytesOf, keyOf } from '../messages/values.js';
import type { Message } from '../types.js';
import type { Database } from './database.js';

/** With a key, the letter also takes its place in that key's line. */
export async function storeIfNew<Tx>(
  db: Database<Tx>, message: Message, reason: string, key: string | null = null,
): Promise<boolean> {
  try {
    const names = [keyOf(message), db.consumer];
    return await db.commit(async (tx) => {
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

/** Parks the body under a generated id, and with it the headers' JSON if the inbox takes that. */
export async function storeAsSubstitute<Tx>(
  db: Database<Tx>, id: unknown, reason: string, body: Buffer | null,
  { substituteId = newSubstituteId(), headers }: { substituteId?: string; headers?: string } = {},
): Promise<void> {
  const letter = [substituteId, `id ${describe(inspect(id))}: ${reason}`, body] as const;
  if (headers !== undefined && !isTooLargeToRetry(body)) {
    try {
      await db.call(db.sql.fail, ...letter, headers, null, false);
      return;
    } catch (error) {
      if (classify(error) !== 'invalid') throw error;
    }
  }
  await db.call(db.sql.dead, ...letter);
}
