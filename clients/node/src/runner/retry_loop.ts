// The retry loop: takes as many due letters as it has slots for, and gives each one try.

import { RunnerStopped } from '../messages/errors.js';
import { decodeIncoming } from '../messages/headers.js';
import { explain, log } from '../inbox/verdicts.js';
import { type Stored, bodyOrPark } from '../inbox/retry_due.js';
import { interval } from '../database/statements.js';
import { pause } from '../timers.js';
import type { Policy } from './tries.js';
import type { Slots } from './slots.js';

const POLL_MS = 1000;
// A letter whose process died may kill the next one too. So a new runner first gives the broker's
// redeliveries this long to be stored; each crash before that costs them one of their deliveries.
const HEAD_START_MS = 3000;

interface Taken extends Stored {
  failures: number;
  last: boolean;
  /** False if the previous try ended without a word, presumably with the process. */
  reported: boolean;
}

export class RetryLoop<Tx> {
  private alarm = new AbortController();
  /** Suspects run one at a time, so that the one that kills the process is soon found alone. */
  private isSuspectRunning = false;
  private headStartEnds = 0;

  constructor(private readonly policy: Policy<Tx>, private readonly slots: Slots) {}

  /** Has the loop look again at once, even if it is looking right now. */
  wake(): void {
    this.alarm.abort();
  }

  async run(): Promise<void> {
    const { shutdown } = this.policy.context;
    this.headStartEnds = performance.now() + HEAD_START_MS;
    shutdown.signal.addEventListener('abort', () => { this.wake(); });
    while (!shutdown.signal.aborted) {
      const reserved = await this.slots.forRetries();
      const letters = await this.take(reserved);
      for (const letter of letters) this.start(letter);
      if (letters.length < reserved) this.slots.pauseRetries(reserved - letters.length);
      if (letters.length === 0) await pause(POLL_MS, this.alarm.signal);
    }
    this.slots.pauseRetries(0);
  }

  private async take(howMany: number): Promise<Taken[]> {
    const { db, settings, shutdown } = this.policy.context;
    if (shutdown.signal.aborted) return [];
    if (this.alarm.signal.aborted) this.alarm = new AbortController();
    const mayRisk = !this.isSuspectRunning && performance.now() >= this.headStartEnds;
    try {
      return await db.rows<Taken>(db.sql.retryTake,
        db.consumer, howMany, interval(settings.leaseMs), mayRisk ? 1 : 0);
    } catch (error) {
      log(db, 'warn', `waiting for the database ${explain(error)}`);
      return [];
    }
  }

  private start(letter: Taken): void {
    const { db, shutdown } = this.policy.context;
    if (!letter.reported) {
      this.isSuspectRunning = true;
      log(db, 'warn', 'its last try never ended, so it may have killed a process', letter.id);
    }
    void shutdown.track(() => this.retry(letter)).catch((error: unknown) => {
      // The letter is due again when its lease ends.
      if (error instanceof RunnerStopped) return;
      log(db, 'error', `its retry failed ${explain(error)}`, letter.id);
    }).finally(() => {
      this.slots.releaseRetries(1);
      if (letter.reported) return;
      this.isSuspectRunning = false;
      this.wake();
    });
  }

  private async retry(letter: Taken): Promise<void> {
    const { db } = this.policy.context;
    const { id, headers, failures, last } = letter;
    const bytes = await bodyOrPark(db, letter);
    if (!bytes) return;
    const message = { id, ...decodeIncoming(bytes, headers) };
    const task = { message, bytes, headers, letter: { failures, isLast: last } };
    try {
      await this.policy.observed(task, () => this.policy.run(task));
    } catch (error) {
      if (!(error instanceof RunnerStopped)) throw error;
      // Otherwise it would wait for its lease to end, and be suspected of a crash.
      await db.call(db.sql.postpone, id, '0');
    }
  }
}
