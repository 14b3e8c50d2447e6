// Tells the loops whether they may begin work: always if they poll, and otherwise only while a call
// of runDue() has the time for it. That work runs in the asynchronous context of start() or of that
// call, and not in that of the request that happened to start the loops.

import { AsyncResource } from 'node:async_hooks';
import { outsideTrace } from '../messages/tracing.js';

interface Call {
  /** On the clock of performance.now(). */
  end: number;
  context: AsyncResource;
}

export class Deadlines {
  /** The running calls of runDue(), of which the last has the latest end. */
  private readonly calls: Call[] = [];
  /** Between calls it stays the last one's, whose results may still have to be recorded. */
  private context: AsyncResource | undefined;

  constructor(readonly isPolling: boolean) {}

  /** Whether the loops would keep the context of the call that starts them. */
  get lacksStart(): boolean {
    return this.isPolling && !this.context;
  }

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
    if (this.isPolling) this.context ??= new AsyncResource('IdemInboxStart');
  }

  /** For a loop's work. Of calls that overlap, it serves the one that ends last. */
  inCallersContext<T>(job: () => T): T {
    return this.context ? this.context.runInAsyncScope(() => outsideTrace(job)) : job();
  }

  async until<T>(end: number, job: () => Promise<T>): Promise<T> {
    const call = { end, context: new AsyncResource('IdemInboxRunDue') };
    this.calls.push(call);
    this.calls.sort((first, second) => first.end - second.end);
    this.context = this.calls.at(-1)?.context;
    try {
      return await job();
    } finally {
      this.calls.splice(this.calls.indexOf(call), 1);
      this.context = this.calls.at(-1)?.context ?? this.context;
    }
  }
}
