// The loop of a relay, and of a runner with effects. It publishes each batch concurrently, and goes
// on without a batch that is slow.

import type { Database } from '../database/database.js';
import type { Service } from '../hosting/service.js';
import { LogEvent } from '../messages/events.js';
import { pause, settlesWithin } from '../timers.js';
import type { Unsent } from './outgoing.js';
import { publishTaken } from './sweep.js';

export const BATCH_SIZE = 10;
const SLOW_BATCH_MS = 500;
/** Limits the work in progress while the broker does not answer. */
const MAX_BATCHES = 10;

/** take() returns the next batch, and must not reject. */
export async function keepRelaying<Tx>(
  { shutdown, log }: Service<Tx>, db: Database<Tx>, pollMs: number,
  take: () => Promise<Unsent[] | undefined>,
): Promise<void> {
  let batches = 0;

  async function publishBatch(rows: Unsent[]): Promise<void> {
    batches++;
    try {
      const { failures } = await publishTaken(db, rows, { concurrently: true });
      for (const { key, error, parked } of failures) {
        if (!parked) log.write(LogEvent.OutgoingLeft, { id: key, error });
      }
    } catch (error) {
      log.write(LogEvent.SweepFailed, { error });
    } finally {
      batches--;
    }
  }

  while (!shutdown.signal.aborted) {
    const rows = batches < MAX_BATCHES ? await take() : [];
    if (rows?.length) await settlesWithin(SLOW_BATCH_MS, shutdown.track(() => publishBatch(rows)));
    else await pause(pollMs, shutdown.signal);
  }
}
