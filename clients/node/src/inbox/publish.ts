// Publishes what the handlers of one transaction have sent, before their messages are acknowledged.

import { reasonOf } from '../messages/error_text.js';
import { UsageError, asError } from '../messages/errors.js';
import { isPosition, keyOf } from '../messages/values.js';
import { type Unsent, isMarkedAsEffect, outgoingOf } from '../outbox/outgoing.js';
import { confirmation, isInvalid } from '../outbox/publisher.js';
import type { Message, Position } from '../types.js';
import type { InboxDatabase } from './inbox_database.js';

export interface Failure {
  error: Error;
  parked: boolean;
}

/**
 * Publishes rows in order, and returns whether all have left. A failure, or an effect's message, holds
 * back the later ones of its claim or stream.
 */
async function publishRows<Tx>(
  db: InboxDatabase<Tx>, rows: Unsent[], isStream: boolean, failures: Map<string, Failure>,
): Promise<boolean> {
  const [confirmed, blocked] = [[] as string[], new Set<string>()];
  try {
    for (const row of rows) {
      if (isMarkedAsEffect(row)) blocked.add(row.key);
      if (isStream ? blocked.size > 0 : blocked.has(row.key)) continue;
      try {
        await confirmation(db.options.publish?.(outgoingOf(row)));
        confirmed.push(row.id);
      } catch (thrown) {
        const error = asError(thrown);
        blocked.add(row.key);
        const parked = await db.call(db.sql.unsentFail, row.key, reasonOf(error), row.id, !isInvalid(error)) === true;
        if (error instanceof UsageError) throw error;
        failures.set(row.key, { error, parked });
      }
    }
  } finally {
    if (confirmed.length > 0) await db.rows(db.sql.sent, confirmed);
  }
  return blocked.size === 0;
}

/** The messages share a claim. Returns the failures by incoming message. */
export async function publishSent<Tx>(
  db: InboxDatabase<Tx>, messages: (Message | Position)[],
): Promise<Map<string, Failure>> {
  const failures = new Map<string, Failure>();
  const last = messages.at(-1);
  if (!last) return failures;
  const keys = [...new Set(messages.map(keyOf))];
  const isStream = isPosition(last);
  try {
    // A position brings along the messages of earlier ones, but only so many at a time.
    for (let hasMore = true; hasMore;) {
      const rows = await db.rows<Unsent>(db.sql.unsentReady, isStream ? [keyOf(last)] : keys, db.consumer);
      const hasAllLeft = await publishRows(db, rows, isStream, failures);
      hasMore = isStream && hasAllLeft && rows.length > 0 && rows.at(-1)?.key !== keyOf(last);
    }
  } catch (error) {
    return new Map(keys.map((key) => [key, { error: asError(error), parked: false }]));
  }
  const [first] = failures;
  if (!isStream || !first) return failures;
  // It may belong to an earlier position, and it holds back the later ones.
  const [failedKey, failure] = first;
  const from = Math.max(0, keys.indexOf(failedKey));
  return new Map(keys.slice(from, failure.parked ? from + 1 : undefined).map((key) => [key, failure]));
}
