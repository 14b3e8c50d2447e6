// Stores a message that the runner has not processed. Each function is safe to repeat.

import type { Database } from '../inbox/database.js';
import { storeAsSubstitute, storeIfNew } from '../inbox/dead_letters.js';
import { reasonOf } from '../messages/error_text.js';
import { TransactionEnded, classify, delayOf, sqlstate } from '../messages/errors.js';
import { contentOf, keyOf, withFingerprint } from '../messages/values.js';
import { interval } from '../database/statements.js';
import type { Task } from './types.js';

const UNFINISHED_ATTEMPT = '55000';

/** "Processed" means that a copy has been, or that a commit succeeded without an answer. */
export type Fate = 'scheduled' | 'parked' | 'processed';

/** Whether the inbox refuses this very message, for its id, its size or its two-phase record. */
export function isRefusal(error: unknown): boolean {
  return classify(error) === 'invalid' || sqlstate(error) === UNFINISHED_ATTEMPT;
}

/** Leaves the message to the retry loop. */
export async function receive<Tx>(db: Database<Tx>, task: Task): Promise<Fate | 'refused'> {
  const { message, bytes, headers } = task;
  try {
    const isStored = await withFingerprint(db.fingerprint, async (fingerprint) => db.call(
      db.sqlFor(fingerprint).receive, keyOf(message), bytes, headers,
      contentOf(message, fingerprint), '0'));
    return isStored ? 'scheduled' : 'processed';
  } catch (error) {
    if (!isRefusal(error)) throw error;
    return 'refused';
  }
}

async function storeWhole<Tx>(
  db: Database<Tx>, task: Task, reason: string, error?: Error,
): Promise<Fate> {
  const { message, bytes, headers, letter } = task;
  const key = [keyOf(message), db.consumer];
  const mayRetry = classify(error) !== 'invalid';
  const delayMs = delayOf(error);
  const isOpen = await withFingerprint(db.fingerprint, (fingerprint) => db.commit(async (tx) => {
    const isStored = letter ? await db.value(tx, db.sql.failAgain, ...key, reason, mayRetry)
      : await db.value(tx, db.sqlFor(fingerprint).fail,
        ...key, reason, bytes, headers, contentOf(message, fingerprint), mayRetry);
    if (delayMs !== undefined) await db.query(tx, db.sql.postpone, ...key, interval(delayMs));
    return isStored;
  }));
  if (!isOpen) return 'processed';
  return mayRetry && !letter?.isLast ? 'scheduled' : 'parked';
}

/** Without an error, the message is a mismatch. Throws a refusal if nothing of it can be stored. */
export async function storeFailure<Tx>(db: Database<Tx>, task: Task, error?: Error): Promise<Fate> {
  const { message, bytes } = task;
  const reason = error ? reasonOf(error) : 'mismatch';
  try {
    const fate = await storeWhole(db, task, reason, error);
    // A handler that has committed by itself may have done only a part of its work.
    if (fate !== 'processed' || !(error instanceof TransactionEnded)) return fate;
  } catch (storingError) {
    if (!isRefusal(storingError)) throw storingError;
    if (!error) {
      await db.call(db.sql.dead, keyOf(message), reason, bytes);
      return 'parked';
    }
    if (await storeIfNew(db, message, reason)) return 'parked';
  }
  await storeAsSubstitute(db, message.id, reason, bytes);
  return 'parked';
}
