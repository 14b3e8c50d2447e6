// The retry loop: takes as many due letters as it has slots for, and gives each one try.

import { RunnerStopped } from '../messages/errors.js';
import { pause, settlesWithin } from '../timers.js';
import { LogEvent, type RunnerLog } from './events.js';
import type { LetterStore, Taken } from './letter_store.js';
import type { Observer } from './observer.js';
import type { Shutdown } from './shutdown.js';
import type { Slots } from './slots.js';
import type { Tries } from './tries.js';

const POLL_MS = 1000;
/** How long a take may keep its slots from the deliveries. Its connection may have gone silent. */
const SLOW_TAKE_MS = 5000;
// A letter whose process died may kill the next one too. So a new runner first gives the broker's
// redeliveries this long to be stored; each crash before that costs them one of their deliveries.
const HEAD_START_MS = 3000;

interface RetryParts<Tx> {
  letters: LetterStore<Tx>;
  tries: Tries<Tx>;
  slots: Slots;
  observer: Observer;
  shutdown: Shutdown;
  log: RunnerLog;
}

export class RetryLoop<Tx> {
  private alarm = new AbortController();
  /** Suspects run one at a time, so that the one that kills the process is soon found alone. */
  private isSuspectRunning = false;
  private headStartEnds = 0;

  constructor(private readonly parts: RetryParts<Tx>) {}

  /** Has the loop look again at once, even if it is looking right now. */
  wake(): void {
    this.alarm.abort();
  }

  async run(): Promise<void> {
    const { shutdown, slots } = this.parts;
    this.headStartEnds = performance.now() + HEAD_START_MS;
    shutdown.signal.addEventListener('abort', () => { this.wake(); });
    while (!shutdown.signal.aborted) {
      if (await this.startDueLetters() === 0) await pause(POLL_MS, this.alarm.signal);
    }
    slots.pauseRetries(0);
  }

  /** Returns how many there were. */
  private async startDueLetters(): Promise<number> {
    const { slots } = this.parts;
    let reserved = await slots.forRetries();
    const taking = this.take(reserved);
    if (!await settlesWithin(SLOW_TAKE_MS, taking)) {
      slots.pauseRetries(reserved);
      reserved = 0;
    }
    const letters = await taking;
    for (const letter of letters) {
      if (reserved === 0) reserved = await slots.forRetries();
      reserved--;
      this.start(letter);
    }
    if (reserved > 0) slots.pauseRetries(reserved);
    return letters.length;
  }

  private async take(howMany: number): Promise<Taken[]> {
    const { letters, shutdown, log } = this.parts;
    if (shutdown.signal.aborted) return [];
    if (this.alarm.signal.aborted) this.alarm = new AbortController();
    const mayRisk = !this.isSuspectRunning && performance.now() >= this.headStartEnds;
    try {
      return await letters.take(howMany, mayRisk ? 1 : 0);
    } catch (error) {
      if (!(error instanceof RunnerStopped)) log.write(LogEvent.WaitingForDatabase, { error });
      return [];
    }
  }

  private start(letter: Taken): void {
    const { slots, shutdown, log } = this.parts;
    const { id, reported } = letter;
    if (!reported) {
      this.isSuspectRunning = true;
      log.write(LogEvent.SuspectedOfCrash, { id });
    }
    void shutdown.track(() => this.retry(letter)).catch((error: unknown) => {
      // The letter is due again when its lease ends.
      if (!(error instanceof RunnerStopped)) log.write(LogEvent.RetryFailed, { id, error });
    }).finally(() => {
      slots.releaseRetries(1);
      if (reported) return;
      this.isSuspectRunning = false;
      this.wake();
    });
  }

  private async retry(letter: Taken): Promise<void> {
    const { letters, tries, observer } = this.parts;
    const task = await letters.open(letter);
    if (!task) return;
    try {
      await observer.around(task, () => tries.run(task));
    } catch (error) {
      if (!(error instanceof RunnerStopped)) throw error;
      // Otherwise it would wait for its lease to end, and be suspected of a crash.
      await letters.postpone(letter.id, 0);
    }
  }
}
