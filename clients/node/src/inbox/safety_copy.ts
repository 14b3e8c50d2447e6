// Stores a message before process() hands it back, because a broker may drop it instead of
// redelivering it. RabbitMQ 4 does so after 20 redeliveries.
//
// The copy lacks the message's other fields, such as a routing key. So each delivery postpones it,
// and it runs only once the broker has stopped delivering.

import { interval } from '../database/statements.js';
import { reasonOf } from '../messages/error_text.js';
import { encodeIncoming } from '../messages/headers.js';
import { bytesOf, contentOf, isPosition, keyOf } from '../messages/values.js';
import type { Fingerprint, Message, Position } from '../types.js';
import { failuresOf } from './failure_memory.js';
import type { InboxDatabase } from './inbox_database.js';

/** A message that has been handed back this often is also listed for operators. */
const LIST_AFTER = 10;
const LIMIT_WAIT = "SELECT set_config('lock_timeout', $1::text, true)";

async function keep<Tx>(
  db: InboxDatabase<Tx>, message: Message, error: Error, fingerprint: Fingerprint,
): Promise<void> {
  const key = [keyOf(message), db.consumer];
  const retries = failuresOf(db, message).retries ??= { count: 0, isListed: false };
  const deliveries = Math.max(++retries.count, Number(message.headers?.['x-delivery-count']) || 0);
  const shouldList = deliveries >= LIST_AFTER && !retries.isListed;
  // The copy must also outlast the pause that process() makes before its verdict.
  const delay = interval(Math.max(db.retryForMs, 2 * db.longestPauseMs));
  const { maxWaitMs } = db.options;

  await db.commit(async (tx) => {
    // Another copy may have claimed the message meanwhile. A lock_timeout of 0 would mean none.
    if (maxWaitMs !== undefined) await db.query(tx, LIMIT_WAIT, String(Math.ceil(maxWaitMs) || 1));
    const isStored = await db.value(tx, db.sqlFor(fingerprint).receive, ...key,
      bytesOf(message.body), encodeIncoming(message), contentOf(message, fingerprint), delay);
    if (!isStored) return;
    if (shouldList) await db.query(tx, db.sql.failAgain, ...key, reasonOf(error), true);
    await db.query(tx, db.sql.postpone, ...key, delay);
  });
  retries.isListed ||= shouldList;
}

/** Never throws: the verdict is retry either way, and the handler's error is the one to log. */
export async function keepForRetry<Tx>(
  db: InboxDatabase<Tx>, messages: (Message | Position)[], error: Error, fingerprint: Fingerprint,
): Promise<void> {
  if (db.options.storeDead === false) return;
  try {
    for (const message of messages) {
      if (isPosition(message) || message.body == null) continue;
      await keep(db, message, error, fingerprint);
    }
  } catch {
    // The database is away, or the message is too large.
  }
}
