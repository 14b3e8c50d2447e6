// A consumer's access to the database, with the options that only an Inbox has.

import { Database, isDuration } from '../database/database.js';
import { interval } from '../database/statements.js';
import { UsageError } from '../messages/errors.js';
import type { Adapter, Options, Published } from '../types.js';

const MAX_PAUSE_MS = 5000;

export class InboxDatabase<Tx> extends Database<Tx> {
  readonly attempts;
  readonly pauseMs;
  readonly longestPauseMs;
  readonly retryForMs;
  readonly maxWait;

  constructor(adapter: Adapter<Tx>, consumer: string, override readonly options: Options<Published>) {
    super(adapter, consumer, options);
    const { attempts = 3, pauseMs = 200, maxWaitMs, retryForMs = 300_000 } = options;
    if (!(attempts >= 1 && isDuration(pauseMs) && isDuration(maxWaitMs ?? 0))) {
      throw new UsageError('attempts must be positive; pauseMs and maxWaitMs finite, not negative');
    }
    if (!(retryForMs >= 0)) throw new UsageError('retryForMs must not be negative');
    this.attempts = attempts;
    this.pauseMs = pauseMs;
    this.longestPauseMs = Math.max(pauseMs, MAX_PAUSE_MS);
    this.retryForMs = retryForMs;
    this.maxWait = maxWaitMs === undefined ? null : interval(maxWaitMs);
  }
}
