// An Inbox's sweep, which publishes the messages that were left unsent.

import type { Database } from '../database/database.js';
import { interval } from '../database/statements.js';
import { UsageError } from '../messages/errors.js';
import { explain, log } from '../messages/log_text.js';
import { repeating } from '../timers.js';
import type { Unsent } from './outgoing.js';
import { Round, failedRecently, readUnsent } from './publish.js';

const DELETE_EVERY_MS = 1000;
const FIRST_TAKE = 10;
const MAX_TAKE = 100;

/** No publish outlasts the lease. */
export async function takeUnsent<Tx>(
  db: Database<Tx>, tx: Tx, howMany: number, olderThan: string,
): Promise<Unsent[]> {
  const lease = interval(2 * db.publishTimeoutMs);
  return (await db.query<Unsent>(tx, db.sql.unsentTake, db.consumer, howMany, olderThan, lease)).rows;
}

async function publishTaken<Tx>(db: Database<Tx>, rows: Unsent[]): Promise<Round<Tx>> {
  const round = new Round(db, db.publishTimeoutMs);
  try {
    // If a deletion fails, the last one repeats it.
    await repeating(DELETE_EVERY_MS, () => round.deleteConfirmed().catch(() => undefined),
      () => round.publish(rows));
  } finally {
    await round.deleteConfirmed();
  }
  for (const { key, error } of round.failures.filter(({ parked }) => parked)) {
    log(db, 'error', `a message that it sent is parked ${explain(error)}`, key);
  }
  return round;
}

/** Takes no more once the signal is aborted. */
export async function sweep<Tx>(
  db: Database<Tx>, olderThanMs = 60_000, signal?: AbortSignal,
): Promise<number> {
  if (!db.options.publish) throw new UsageError('the inbox has no publish callback');
  const olderThan = interval(olderThanMs);
  const deadline = performance.now() + db.publishTimeoutMs;
  // sweep(0) means now, so it does not wait for the schedule after this process's own failures.
  const prefix = `${db.consumer}\0`;
  const earlier = new Set(olderThanMs > 0 ? [] : [...failedRecently].filter((name) => name.startsWith(prefix)));
  let total = 0;
  let firstError: Error | undefined;
  for (let howMany = FIRST_TAKE; !signal?.aborted;) {
    let rows = await db.commit((tx) => takeUnsent(db, tx, howMany, olderThan));
    for (const name of earlier) {
      if (rows.length > 0) break;
      earlier.delete(name);
      failedRecently.delete(name);
      rows = await readUnsent(db, [name.slice(prefix.length)]);
      rows = rows.map((row) => ({ ...row, stream: name })); // one claim or stream
    }
    if (rows.length === 0) break;

    const started = performance.now();
    const { published, failures } = await publishTaken(db, rows);
    // Taking counts an attempt, so take no more than a slow broker can be offered in time.
    howMany = performance.now() - started < db.publishTimeoutMs ? Math.min(2 * howMany, MAX_TAKE) : 1;
    total += published;
    firstError ??= failures[0]?.error;
    for (const { key } of failures) earlier.delete(prefix + key);
    if (published === 0 && performance.now() > deadline) break;
  }
  if (firstError) throw firstError;
  return total;
}
