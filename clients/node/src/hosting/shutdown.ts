// Ends a runner's jobs in steps: no more waiting, then a grace period, then a cut.

import { setMaxListeners } from 'node:events';
import { RunnerStopped } from '../messages/errors.js';
import { pause, settlesWithin } from '../timers.js';
import { postponeExit } from './signals.js';

/** How long the jobs that were cut off get to end their transactions and to report. */
const CLEANUP_MS = 3000;

export class Shutdown {
  private readonly controller = new AbortController();
  /** Aborted once the shutdown has begun. */
  readonly signal: AbortSignal = this.controller.signal;
  /** What is cut off at the end of the grace period: the running tries, and the dispatcher. */
  readonly tries = new Set<{ cutOff(reason: Error): void }>();
  isPastGrace = false;
  /** What rejects each job that is running. */
  private readonly jobs = new Set<(error: Error) => void>();
  private halfOverAt = Infinity;
  private onIdle: (() => void) | undefined;

  constructor() {
    setMaxListeners(0, this.signal); // every slot may be waiting for the database
  }

  /** Whether half of the grace period has passed. */
  get isHalfOver(): boolean {
    return performance.now() >= this.halfOverAt;
  }

  /** Runs a job that the shutdown waits for. It is rejected if it outlasts the shutdown. */
  track<T>(job: () => Promise<T>): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      this.jobs.add(reject);
      void job().then(resolve, reject).then(() => {
        this.jobs.delete(reject);
        if (this.jobs.size === 0) this.onIdle?.();
      });
    });
  }

  throwIfBegun(): void {
    if (this.signal.aborted) throw new RunnerStopped();
  }

  /** Throws RunnerStopped as soon as the shutdown begins. */
  async pause(milliseconds: number): Promise<void> {
    await pause(milliseconds, this.signal);
    this.throwIfBegun();
  }

  async run(graceMs: number): Promise<void> {
    this.halfOverAt = performance.now() + graceMs / 2;
    postponeExit(graceMs + CLEANUP_MS);
    this.controller.abort();
    if (this.jobs.size === 0) return;
    const idle = new Promise<void>((resolve) => { this.onIdle = resolve; });
    if (await settlesWithin(graceMs, idle)) return;
    this.isPastGrace = true;
    for (const attempt of this.tries) attempt.cutOff(new RunnerStopped());
    await settlesWithin(CLEANUP_MS, idle);
    for (const reject of this.jobs) reject(new RunnerStopped());
  }
}
