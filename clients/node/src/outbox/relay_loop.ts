// A relay's loop. It publishes each batch concurrently, and goes on without a batch that is slow.

import type { Database } from '../database/database.js';
import { LogEvent } from '../runner/events.js';
import type { Runtime } from '../runner/runtime.js';
import { pause, settlesWithin } from '../timers.js';
import type { Unsent } from './outgoing.js';
import { publishTaken, takeUnsent } from './sweep.js';

export const BATCH_SIZE = 10;
const POLL_MS = 500;
/** Limits the work in progress while the broker does not answer. */
const MAX_BATCHES = 10;

export async function keepRelaying<Tx>(runtime: Runtime<Tx>, db: Database<Tx>): Promise<void> {
  const { shutdown, log, health } = runtime;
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
    const rows = batches < MAX_BATCHES ? await health.watchPoll(takeUnsent(db, BATCH_SIZE, '0')) : [];
    if (rows?.length) await settlesWithin(POLL_MS, shutdown.track(() => publishBatch(rows)));
    else await pause(POLL_MS, shutdown.signal);
  }
}
