// Notices when an effect's failures fill a runner's slots, although other calls succeed.
//
// The dispatcher then takes the effect over. It makes as many calls as there are slots, as it does for
// a failing effect, and also those that the slots no longer make. With 10 slots, that takes 225 seconds
// of failed calls that end within one period, such as twelve of 20 seconds.

import { LogEvent, type RunnerLog } from '../messages/events.js';
import { MAX_IN_TURN } from './rooms.js';

const PERIOD_MS = 30_000;
/** Of the slots' time. With a half, a runner that keeps up would lose its keys' order. */
const SHARE = 3 / 4;
/** The dispatcher overlaps few quicker calls, so the slots do those better. */
const SLOW_MS = 1000;
const MARGIN_MS = 5000;

export class Crowding {
  isTakenOver = false;
  private waitingSlots = 0;
  /** Since the last period without one. */
  private failures = 0;
  /** In this period. */
  private lostMs = 0;
  private failedAt = -Infinity;
  private overdueAt = -Infinity;
  private periodEnd = -Infinity;
  private until = -Infinity;

  constructor(
    private readonly effect: string, private readonly slots: number,
    private readonly publishTimeoutMs: number, private readonly log: RunnerLog,
  ) {}

  get extraTurns(): number {
    return this.isTakenOver && performance.now() < this.until ? Math.max(0, this.slots - this.waitingSlots) : 0;
  }

  addFailure(tookMs: number): void {
    if (tookMs < SLOW_MS) return;
    const now = performance.now();
    if (now - tookMs > this.failedAt + PERIOD_MS) this.failures = 0;
    if (now > this.periodEnd) [this.periodEnd, this.lostMs] = [now + PERIOD_MS, 0];
    this.failedAt = now;
    this.failures++;
    this.lostMs += Math.min(tookMs, this.publishTimeoutMs, PERIOD_MS);
    // With a takeover, more calls would be overdue at once, which makes a runner stuck.
    if (tookMs >= this.publishTimeoutMs) [this.overdueAt, this.until] = [now, now];
    // A complete outage costs each slot one call, and is over at the first success.
    if (this.failures <= this.slots || this.lostMs <= this.slots * PERIOD_MS * SHARE) return;
    if (now > this.overdueAt + PERIOD_MS) {
      // By then, the next such failures will have ended.
      this.until = now + Math.max(tookMs, PERIOD_MS) + MARGIN_MS;
      this.isTakenOver = 2 * this.slots <= MAX_IN_TURN;
    }
    this.log.writeOnce(LogEvent.EffectCrowdsSlots, this.effect);
  }

  /** The extra turns must end first, or the slots' calls would come on top of them. */
  handBackIfOver(turnsInUse: number): void {
    if (performance.now() >= this.until && turnsInUse <= this.slots) this.isTakenOver = false;
  }

  /** Counts a slot as waiting for the effect, until that promise settles. */
  countSlot(waiting: Promise<unknown>): void {
    const onEnd = () => { this.waitingSlots--; };
    this.waitingSlots++;
    waiting.then(onEnd, onEnd);
  }
}
