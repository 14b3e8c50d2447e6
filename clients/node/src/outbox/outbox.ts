// A runner's outgoing messages: published after each commit, and swept if that fails.

import type { Database } from '../database/database.js';
import { nameOf } from '../messages/values.js';
import { LogEvent, type RunnerLog } from '../runner/events.js';
import { pause } from '../timers.js';
import type { Message, Result } from '../types.js';
import { resend } from './publish.js';
import { sweep } from './sweep.js';

const SWEEP_EVERY_MS = 5000;

export class Outbox<Tx> {
  constructor(private readonly db: Database<Tx>, private readonly log: RunnerLog) {}

  /** Publishes what the message's handler has sent. A failure is added to the result. */
  async publish(message: Message, result: Result): Promise<Result> {
    const { db } = this;
    if (!db.options.publish) return result;
    const [failure] = (await resend(db, [message], [], db.publishTimeoutMs)).values();
    if (!failure) return result;
    const { parked, error } = failure;
    const event = parked ? LogEvent.OutgoingParked : LogEvent.OutgoingLeft;
    this.log.write(event, { id: nameOf(message), error });
    return Object.assign(result, { error });
  }

  async keepSweeping(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        // A source may provide the publisher after the start.
        if (this.db.options.publish) await sweep(this.db, undefined, signal);
      } catch (error) {
        this.log.write(LogEvent.SweepFailed, { error });
      }
      await pause(SWEEP_EVERY_MS, signal);
    }
  }
}
