// Stores dead letters, whatever their ids and bodies are.

import { randomUUID } from 'node:crypto';
import { inspect } from 'node:util';
import type { Database } from './database.js';
import { NO_COMMIT, TransactionEnded, UsageError, classify, describe } from './errors.js';
import { bytesOf, isPosition, keyOf } from './messages.js';
import type { Message, Position, Result } from './types.js';

/** Without an error, the message is a mismatch. */
export async function deadLetter<Tx>(
  db: Database<Tx>, message: Message | Position, error?: Error,
): Promise<Result> {
  const reason = error ? reasonOf(error) : 'mismatch';
  const body = bytesOf(message.body);
  async function asSubstitute(id: unknown): Promise<void> {
    await db.call(
      db.sql.dead, `substitute:${randomUUID()}`, `id ${describe(inspect(id))}: ${reason}`, body);
    // The id is known because the handler committed.
    if (error instanceof TransactionEnded) throw new UsageError(NO_COMMIT);
  }
  try {
    if (isPosition(message)) { // always stored: the stream must move on
      const outcome = await db.call<string>(db.sql.deadPosition, message.stream, reason, body,
        String(message.position), message.after?.toString() ?? null) ?? '';
      if (outcome === 'duplicate') await asSubstitute(keyOf(message));
      else if (outcome !== 'claimed') return { verdict: 'retry', outcome };
    } else if (db.options.storeDead !== false) {
      if (!error) await db.call(db.sql.dead, keyOf(message), reason, body);
      else if (!await storeIfNew(db, message, reason)) await asSubstitute(message.id);
    }
  } catch (storingError) {
    return db.retry(storingError);
  }
  return error ? { verdict: 'dead', error } : { verdict: 'dead', outcome: 'mismatch' };
}

export function reasonOf(error: Error): string {
  // A query builder's error may only quote the statement.
  const cause = error.cause instanceof Error ? `${String(error.cause)}; ` : '';
  return describe(cause + String(error));
}

async function storeIfNew<Tx>(db: Database<Tx>, message: Message, reason: string): Promise<boolean> {
  try {
    return await db.call(db.sql.deadIfNew, keyOf(message), reason, bytesOf(message.body)) === true;
  } catch (error) {
    if (classify(error) !== 'invalid') throw error;
    return false;
  }
}
