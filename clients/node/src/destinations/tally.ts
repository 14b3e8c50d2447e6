// Counts how a runner's or a relay's outgoing messages end, and notices a destination that is failing.

import type { Counts, OutboxMetrics } from './types.js';

/**
 * A destination is failing once calls have been failing there for this long in all, and none has
 * succeeded. Quick failures cost a handler's slot nothing, so they hardly count.
 */
const FAILING_MS = 5000;
const MAX_DESTINATIONS = 1000;

export class Tally {
  oldestUnsentSeconds: number | null = null;
  parked = 0;
  private readonly publishing: Counts = { succeeded: 0, failed: 0 };
  private readonly effects: Map<string, Counts>;
  /** By destination: the time lost since its last success, and when its last call ended. */
  private readonly losses = new Map<string, { lostMs: number; endedAt: number }>();

  constructor(effects: string[], private readonly publishTimeoutMs: number) {
    this.effects = new Map(effects.map((name) => [name, { succeeded: 0, failed: 0 }]));
  }

  succeeded(destination: string): void {
    this.countsOf(destination).succeeded++;
    this.setLoss(destination, 0);
  }

  failed(destination: string, tookMs: number): void {
    this.countsOf(destination).failed++;
    this.lost(destination, tookMs);
  }

  /** For a call that has failed or is overdue. If another succeeded a second ago, it adds at most a second. */
  lost(destination: string, milliseconds: number): void {
    const { lostMs, sinceMs } = this.recentLoss(destination);
    this.setLoss(destination, lostMs + Math.min(milliseconds, sinceMs));
  }

  isFailing(destination: string): boolean {
    return this.recentLoss(destination).lostMs >= Math.min(FAILING_MS, this.publishTimeoutMs);
  }

  metrics(dropped: number): OutboxMetrics {
    const { publishing, oldestUnsentSeconds, parked } = this;
    return structuredClone({ publishing, effects: Object.fromEntries(this.effects), dropped, oldestUnsentSeconds, parked });
  }

  private recentLoss(destination: string): { lostMs: number; sinceMs: number } {
    const { lostMs, endedAt } = this.losses.get(destination) ?? { lostMs: 0, endedAt: -Infinity };
    const sinceMs = performance.now() - endedAt;
    return { lostMs: sinceMs < this.publishTimeoutMs + FAILING_MS ? lostMs : 0, sinceMs };
  }

  private setLoss(destination: string, lostMs: number): void {
    this.losses.delete(destination);
    this.losses.set(destination, { lostMs, endedAt: performance.now() });
    for (const each of this.losses.keys()) {
      if (this.losses.size <= MAX_DESTINATIONS) break;
      if (each === destination || !this.isFailing(each)) this.losses.delete(each);
    }
  }

  private countsOf(destination: string): Counts {
    return this.effects.get(destination) ?? this.publishing;
  }
}
