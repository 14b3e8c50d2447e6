// Retries the dead letters that are due.

import { type Stored, bodyOrPark } from '../database/parking.js';
import { reasonOf } from '../messages/error_text.js';
import { NO_COMMIT, TransactionEnded, UsageError, classify } from '../messages/errors.js';
import { decodeIncoming } from '../messages/headers.js';
import { withValue } from '../messages/values.js';
import type { Handler, Letter, Result } from '../types.js';
import type { InboxDatabase } from './inbox_database.js';
import { settle, tryOnce } from './process.js';
import { reported, retry } from './verdicts.js';

async function failAgain<Tx>(db: InboxDatabase<Tx>, { id }: Letter, error: Error): Promise<Result> {
  let isOpen;
  try {
    isOpen = await db.call(db.sql.failAgain, id, reasonOf(error), classify(error) !== 'invalid');
  } catch (storingError) {
    return retry(storingError);
  }
  if (!isOpen && error instanceof TransactionEnded) throw new UsageError(NO_COMMIT);
  return { verdict: isOpen ? 'dead' : 'retry', error };
}

/** Returns whether the handler's work committed. */
async function retryOne<Tx>(
  db: InboxDatabase<Tx>, stored: Stored, handler: Handler<Tx, Letter>,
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
  db: InboxDatabase<Tx>, handler: Handler<Tx, Letter>,
  { limit = 100, onLetter }: { limit?: number; onLetter?: (id: string) => void },
): Promise<number> {
  let processed = 0;
  // One at a time, so that a letter that kills the process or takes long costs the others nothing.
  for (let taken = 0; taken < limit; taken++) {
    const [letter] = await db.ifAvailable('idem_retry_take()', 'dead letters are not retried',
      () => db.rows<Stored>(db.sql.retryTake, db.consumer, 1, '1 min', 1)) ?? [];
    if (!letter) break;
    onLetter?.(letter.id);
    if (await retryOne(db, letter, handler)) processed++;
  }
  return processed;
}
