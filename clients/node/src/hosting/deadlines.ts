// Tells the loops whether they may begin work: always if they poll, and otherwise only while a call
// of runDue() has the time for it. That work never runs in the asynchronous context of the request
// that happened to start the loops, but in that of start(), or else of that runDue(), or else in none.

import { AsyncResource } from 'node:async_hooks';
import { outsideTrace } from '../messages/tracing.js';

/** The context in which the package was loaded, which belongs to no request. */
const NO_CALLER = new AsyncResource('IdemInbox');

interface Call {
  /** On the clock of performance.now(). */
  end: number;
  context: AsyncResource;
}

export class Deadlines {
  /** The running calls of runDue(), of which the last has the latest end. */
  private readonly calls: Call[] = [];
  /** Between calls it stays the last one's, whose results may still have to be recorded. */
  private context = NO_CALLER;
  private startContext: AsyncResource | undefined;

  constructor(readonly isPolling: boolean) {}

  get isInCall(): boolean {
    return this.isPolling || this.calls.length > 0;
  }

  /** It is -Infinity between calls. */
  get latest(): number {
    return this.isPolling ? Infinity : this.calls.at(-1)?.end ?? -Infinity;
  }

  /** Whether work that takes so long would end while a caller keeps the process running. */
  allow(milliseconds: number): boolean {
    return performance.now() + milliseconds < this.latest;
  }

  /** Only the first call counts. */
  noteStart(): void {
    this.startContext ??= new AsyncResource('IdemInboxStart');
  }

  /** For a loop's work. Of calls that overlap, it serves the one that ends last. */
  inCallersContext<T>(job: () => T): T {
    return (this.startContext ?? this.context).runInAsyncScope(() => outsideTrace(job));
  }

  async until<T>(end: number, job: () => Promise<T>): Promise<T> {
    const call = { end, context: new AsyncResource('IdemInboxRunDue') };
    this.calls.push(call);
    this.calls.sort((first, second) => first.end - second.end);
    this.context = this.calls.at(-1)?.context ?? call.context;
    try {
      return await job();
    } finally {
      this.calls.splice(this.calls.indexOf(call), 1);
      this.context = this.calls.at(-1)?.context ?? this.context;
    }
  }
}
