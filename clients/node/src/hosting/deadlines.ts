// Tells the loops whether they may begin work: always if they poll, and otherwise only while a call
// of runDue() has the time for it. That work never runs in the asynchronous context of a request, not
// even of one that calls runDue(), but in that of start(), or else in none.

import { AsyncResource } from 'node:async_hooks';
import { outsideTrace } from '../messages/tracing.js';

/** The context in which the package was loaded, which belongs to no request. */
const NO_CALLER = new AsyncResource('IdemInbox');

export class Deadlines {
  /** When the running calls of runDue() end, on the clock of performance.now(). */
  private readonly ends: number[] = [];
  private startContext: AsyncResource | undefined;

  constructor(readonly isPolling: boolean) {}

  get isInCall(): boolean {
    return this.isPolling || this.ends.length > 0;
  }

  /** It is -Infinity between calls. */
  get latest(): number {
    return this.isPolling ? Infinity : Math.max(...this.ends);
  }

  /** Whether work that takes so long would end while a caller keeps the process running. */
  allow(milliseconds: number): boolean {
    return performance.now() + milliseconds < this.latest;
  }

  /** Only the first call counts. */
  noteStart(): void {
    this.startContext ??= new AsyncResource('IdemInboxStart');
  }

  /** For a loop's work. */
  inStartContext<T>(job: () => T): T {
    return (this.startContext ?? NO_CALLER).runInAsyncScope(() => outsideTrace(job));
  }

  async until<T>(end: number, job: () => Promise<T>): Promise<T> {
    this.ends.push(end);
    try {
      return await job();
    } finally {
      this.ends.splice(this.ends.indexOf(end), 1);
    }
  }
}
