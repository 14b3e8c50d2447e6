// An effect's concurrency and rate, shared by all runners and relays that have that effect.
//
// A place is reserved before its message is taken, so waiting for one is no try. With perSecond: 2,
// a call can begin when the last but one began a second ago. With 0.5, it can when the last one
// began two seconds ago. A message that has not got to its call counts as one that calls now, so
// that a slow database cannot bunch the calls.

export class Limit {
  private readonly perWindow: number;
  private readonly windowMs: number;
  private reserved = 0;
  private readonly running = new Set<object>();
  private readonly yetToCall = new Set<object>();
  /** When the calls of the last window began. */
  private calls: number[] = [];

  constructor(readonly concurrency: number, perSecond: number | undefined) {
    this.perWindow = perSecond ? Math.max(1, Math.floor(perSecond)) : concurrency;
    this.windowMs = perSecond ? 1000 * this.perWindow / perSecond : 0;
  }

  /** Returns how many places a take has got. Call endTake() after it. */
  reserve(wanted: number): number {
    const windowStart = performance.now() - this.windowMs;
    this.calls = this.calls.filter((time) => time > windowStart);
    const free = Math.min(
      this.concurrency - this.running.size, this.perWindow - this.calls.length - this.yetToCall.size);
    const count = Math.max(0, Math.min(wanted, free - this.reserved));
    this.reserved += count;
    return count;
  }

  endTake(reserved: number, taken: object[]): void {
    this.reserved -= reserved;
    for (const message of taken) {
      this.running.add(message);
      this.yetToCall.add(message);
    }
  }

  noteCall(message: object): void {
    this.yetToCall.delete(message);
    this.calls.push(performance.now());
  }

  release(message: object): void {
    this.running.delete(message);
    this.yetToCall.delete(message);
  }
}
