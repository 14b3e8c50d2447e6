// Warns when a runner's slots spend much of their time on an effect's failed calls.
//
// It adds up that time for a minute, and warns once the sum exceeds half a minute for each slot.
// With 10 slots, that takes sixteen failures of 20 seconds. A complete outage costs each slot only
// one call, because the dispatcher then gets the effect's messages.

import { LogEvent, type RunnerLog } from '../messages/events.js';

const PERIOD_MS = 60_000;
/** No call counts for more, so one call in each slot is never enough. */
const PER_SLOT_MS = 30_000;

export class CrowdingWarning {
  /** By effect. */
  private readonly periods = new Map<string, { endsAt: number; waitedMs: number }>();

  constructor(private readonly slots: number, private readonly log: RunnerLog) {}

  /** For a call that has failed or is overdue, after its slot has waited that long. */
  addFailure(effect: string, waitedMs: number): void {
    const now = performance.now();
    let period = this.periods.get(effect);
    if (!period || now >= period.endsAt) {
      period = { endsAt: now + PERIOD_MS, waitedMs: 0 };
      this.periods.set(effect, period);
    }
    period.waitedMs += Math.min(waitedMs, PER_SLOT_MS);
    if (period.waitedMs > this.slots * PER_SLOT_MS) this.log.writeOnce(LogEvent.EffectCrowdsSlots, effect);
  }
}
