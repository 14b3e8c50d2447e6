// Owns the number of calls that the dispatcher makes at once to the publisher, or to one effect.
//
// A program's own function may not expect many calls at once. So unless the program has asked for
// a number, its unkeyed messages are throttled, and are counted apart from the others.

import type { Lease } from './leases.js';

const MAX_THROTTLED = 100;

export class ConcurrencyLimit {
  private runningDirectly = 0;
  private readonly runningThrottled = new Set<Lease>();
  /** Overdue calls do not count against it, but they do against MAX_THROTTLED. */
  private maxThrottled = MAX_THROTTLED;

  /** maxDirect is how many calls may run that have not passed the throttle. */
  private constructor(readonly maxDirect: number, readonly throttlesUnkeyed: boolean) {}

  /** For a number that the program or a packaged publisher has chosen. It applies to all messages. */
  static asRequested(calls: number): ConcurrencyLimit {
    return new ConcurrencyLimit(calls, false);
  }

  static byDefault(keyedCalls: number): ConcurrencyLimit {
    return new ConcurrencyLimit(keyedCalls, true);
  }

  get freeDirect(): number {
    return this.maxDirect - this.runningDirectly;
  }

  get freeThrottled(): number {
    const overdue = [...this.runningThrottled].filter(({ isOverdue }) => isOverdue).length;
    return Math.min(MAX_THROTTLED, this.maxThrottled + overdue) - this.runningThrottled.size;
  }

  isThrottled({ hasOrderingKey }: Lease): boolean {
    return this.throttlesUnkeyed && !hasOrderingKey;
  }

  begin(lease: Lease): void {
    if (this.isThrottled(lease)) this.runningThrottled.add(lease);
    else this.runningDirectly++;
  }

  end(lease: Lease): void {
    if (this.isThrottled(lease)) this.runningThrottled.delete(lease);
    else this.runningDirectly--;
  }

  /** Allows only that many throttled calls, until restore(). */
  lowerTo(calls: number): void {
    this.maxThrottled = calls;
  }

  restore(): void {
    this.maxThrottled = MAX_THROTTLED;
  }
}
