// Retries the dead letters that are due.

import type { Database } from './database.js';
import { describe, reasonOf } from '../messages/error_text.js';
import { NO_COMMIT, TransactionEnded, UsageError, classify } from '../messages/errors.js';
import { decodeIncoming } from '../messages/headers.js';
import { settle, tryOnce } from './process.js';
import { log, reported, retry, withValue } from './verdicts.js';
import type { Handler, Letter, Result } from '../types.js';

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

async function failAgain<Tx>(db: Database<Tx>, { id }: Letter, error: Error): Promise<Result> {
  let isOpen;
  try {
    isOpen = await db.call(db.sql.failAgain, id, reasonOf(error), classify(error) !== 'invalid');
  } catch (storingError) {
    return retry(storingError);
  }
  if (!isOpen && error instanceof TransactionEnded) throw new UsageError(NO_COMMIT);
  return { verdict: isOpen ? 'dead' : 'retry', error };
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

/** Returns whether the handler's work committed. */
async function retryOne<Tx>(
  db: Database<Tx>, stored: Stored, handler: Handler<Tx, Letter>,
): Promise<boolean> {
  const { id } = stored;
  const body = await bodyOrPark(db, stored);
  if (!body) return false;

  const letter = { id, ...decodeIncoming(body, stored.headers) } as Letter;
  let committed = false;
  await reported(db, 'retry', [letter], async () => {
    const { outcomes, values, error } = await tryOnce(
      db, [letter], handler, (tx) => db.query(tx, db.sql.claimRetry, id, db.consumer, db.maxWait));
    if (error && outcomes.length === 0) throw error;
    if (error) return [await failAgain(db, letter, error)];
    committed = outcomes[0] === 'claimed';
    const [result] = await settle(db, [letter], outcomes) as [Result];
    return [committed ? withValue(result, values[0]) : result];
  });
  return committed;
}

export async function retryDue<Tx>(
  db: Database<Tx>, handler: Handler<Tx, Letter>,
  { limit = 100, onLetter }: { limit?: number; onLetter?: (id: string) => void },
): Promise<number> {
  let processed = 0;
  // One at a time, so that a letter that kills the process or takes long costs the others nothing.
  for (let taken = 0; taken < limit; taken++) {
    const [letter] = await db.ifAvailable('idem_retry_next()', 'dead letters are not retried',
      () => db.rows<Stored>(db.sql.retryNext, db.consumer)) ?? [];
    if (!letter) break;
    onLetter?.(letter.id);
    if (await retryOne(db, letter, handler)) processed++;
  }
  return processed;
}
