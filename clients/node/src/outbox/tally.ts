// Counts how a runner's or a relay's outgoing messages end, and notices a destination that is failing.

import type { Counts, OutboxMetrics } from '../hosting/types.js';

/** Quick failures cost a handler's slot nothing, so it is their time that counts. */
const FAILING_MS = 5000;
const MAX_DESTINATIONS = 1000;

interface Losses {
  /** What failed calls have taken since countedSince. */
  lostMs: number;
  countedSince: number;
  failingUntil: number;
}

export class Tally {
  oldestUnsentSeconds: number | null = null;
  private readonly publishing: Counts = { succeeded: 0, failed: 0 };
  private readonly effects: Map<string, Counts>;
  private readonly losses = new Map<string, Losses>();

  constructor(effects: string[], private readonly publishTimeoutMs: number) {
    this.effects = new Map(effects.map((name) => [name, { succeeded: 0, failed: 0 }]));
  }

  succeeded(destination: string): void {
    this.countsOf(destination).succeeded++;
  }

  failed(destination: string, tookMs: number): void {
    this.countsOf(destination).failed++;
    this.lost(destination, tookMs);
  }

  /** For a call that has failed or is overdue. Old losses are forgotten, or rare ones would add up. */
  lost(destination: string, milliseconds: number): void {
    const now = performance.now();
    const recentMs = this.publishTimeoutMs + FAILING_MS;
    const losses = this.losses.get(destination) ?? { lostMs: 0, countedSince: now, failingUntil: 0 };
    if (now > losses.countedSince + recentMs) Object.assign(losses, { lostMs: 0, countedSince: now });
    losses.lostMs += milliseconds;
    if (losses.lostMs >= Math.min(FAILING_MS, this.publishTimeoutMs)) losses.failingUntil = now + recentMs;

    this.losses.delete(destination);
    this.losses.set(destination, losses);
    if (this.losses.size > MAX_DESTINATIONS) this.losses.delete(this.losses.keys().next().value as string);
  }

  isFailing(destination: string): boolean {
    return performance.now() < (this.losses.get(destination)?.failingUntil ?? 0);
  }

  metrics(dropped: number): OutboxMetrics {
    const { publishing, oldestUnsentSeconds } = this;
    return structuredClone({ publishing, effects: Object.fromEntries(this.effects), dropped, oldestUnsentSeconds });
  }

  private countsOf(destination: string): Counts {
    return this.effects.get(destination) ?? this.publishing;
  }
}
