// Parks messages that cannot be stored whole, and letters that cannot be retried.

import { randomUUID } from 'node:crypto';
import { inspect } from 'node:util';
import { describe } from '../messages/error_text.js';
import { classify } from '../messages/errors.js';
import { log } from '../messages/log_text.js';
import { isTooLargeToRetry } from '../messages/sizes.js';
import { bytesOf, keyOf } from '../messages/values.js';
import type { Message } from '../types.js';
import type { Database } from './database.js';

export interface Stored {
  id: string;
  body: Uint8Array | null;
  headers: string | null;
  /** The JSON that was passed to idem_dead(). */
  payload: string | null;
  reason: string | null;
}

/** Version 1.2 stored encode(body, 'escape') as a JSON string. */
function decodePayload(json: string): Buffer {
  if (!json.startsWith('"')) return Buffer.from(json);
  const escaped = Buffer.from(JSON.parse(json) as string).toString('latin1');
  return Buffer.from(escaped.replace(/\\(\\|[0-3][0-7]{2})/g,
    (_, code: string) => code === '\\' ? code : String.fromCharCode(parseInt(code, 8))), 'latin1');
}

/** Returns the body of a letter that was taken, or parks a letter that cannot be retried. */
export async function bodyOrPark<Tx>(
  db: Database<Tx>, stored: Stored,
): Promise<Buffer | undefined> {
  const { id, payload, reason } = stored;
  const body = stored.body ? Buffer.from(stored.body) : payload !== null && decodePayload(payload);
  // Under a substitute id, work that was done under the real one could be repeated.
  if (body && !id.startsWith('substitute:')) return body;
  await db.call(db.sql.failAgain, id, reason ?? '', false);
  log(db, 'error',
    `dead (${describe(reason ?? '')}). It lacks its id or body, so republish it.`, id);
  return undefined;
}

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
