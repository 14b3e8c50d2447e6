// An effect's concurrency and rate, shared by all runners and relays that have that effect.
//
// A place is reserved before its message is taken, so waiting for one is no try. With perSecond: 2,
// a call can begin when the last but one began a second ago. With 0.5, it can when the last one
// began two seconds ago. A message that has not got to its call counts as one that calls now, so
// that a slow database cannot bunch the calls.
//
// Dispatchers that were refused are served in order. Otherwise a busy one would reserve each place
// again as it frees it.

/** A dispatcher that has not asked again for this long has stopped, or waits for its database. */
const WAITING_MS = 2000;

export class SharedLimit {
  private readonly perWindow: number;
  private readonly windowMs: number;
  private reserved = 0;
  private readonly running = new Set<{ isOverdue?: boolean }>();
  private readonly yetToCall = new Set<object>();
  /** When the calls of the last window began. */
  private calls: number[] = [];
  /** What wakes each waiting dispatcher, and when that last asked. */
  private readonly waiting = new Map<() => void, number>();

  constructor(readonly concurrency: number, perSecond: number | undefined) {
    this.perWindow = perSecond ? Math.max(1, Math.floor(perSecond)) : concurrency;
    this.windowMs = perSecond ? 1000 * this.perWindow / perSecond : 0;
  }

  /** It is infinite unless the rate is used up. */
  get msUntilOpen(): number {
    const [oldest = Infinity] = this.calls;
    return this.windowMs && this.calls.length >= this.perWindow ? oldest + this.windowMs - performance.now() : Infinity;
  }

  get areAllOverdue(): boolean {
    return this.running.size >= this.concurrency && [...this.running].every(({ isOverdue }) => isOverdue);
  }

  /** Returns how many places a take has got. Call endTake() after it. */
  reserve(wanted: number, wake: () => void): number {
    const now = performance.now();
    this.calls = this.calls.filter((time) => time > now - this.windowMs);
    const free = Math.min(
      this.concurrency - this.running.size, this.perWindow - this.calls.length - this.yetToCall.size);
    const count = Math.min(wanted, free - this.reserved);
    for (const [each, askedAt] of this.waiting) if (askedAt < now - WAITING_MS) this.waiting.delete(each);
    this.waiting.set(wake, now);
    if (count <= 0) return 0;
    const [wakeFirst] = this.waiting.keys();
    if (wakeFirst !== wake) {
      wakeFirst?.();
      return 0;
    }
    this.waiting.delete(wake);
    this.reserved += count;
    return count;
  }

  endTake(reserved: number, taken: object[]): void {
    this.reserved -= reserved;
    for (const message of taken) {
      this.running.add(message);
      this.yetToCall.add(message);
    }
    const [wakeFirst] = this.waiting.keys();
    if (taken.length < reserved) wakeFirst?.();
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
