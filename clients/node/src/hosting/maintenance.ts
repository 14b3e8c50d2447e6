// The option maintain: about once a minute, calls idem_maintain() until it has nothing to do.
// A failed step is only logged, since claims and publishing may still work.

import { Database } from '../database/database.js';
import { reasonOf } from '../messages/error_text.js';
import { RunnerStopped, sqlstate } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';
import { unsampled } from '../messages/tracing.js';
import type { Service } from './service.js';

const INTERVAL_MS = 60_000;
const INSUFFICIENT_PRIVILEGE = '42501';

/** Runs a step. Each step waits for a slot again, so that deliveries get their turn. */
type InSlot = (step: () => Promise<void>) => Promise<void>;

function isDenied(error: unknown): boolean {
  return sqlstate(error) === INSUFFICIENT_PRIVILEGE && reasonOf(error).includes('idem_maintain');
}

export class Maintenance<Tx> {
  private dueAt = -Infinity;
  /** Calls of runDue() may overlap. */
  private isRunning = false;

  constructor(private readonly service: Service<Tx>, private readonly inSlot: InSlot = (step) => step()) {}

  startIfPolling(): void {
    const { service } = this;
    if (!service.options.maintain || !service.deadlines.isPolling) return;
    service.runLoop(async () => {
      for (;;) {
        await this.takeDueSteps(Infinity);
        await service.shutdown.pause(Math.max(0, this.dueAt - performance.now()));
      }
    });
  }

  /** For runDue(). No step may last beyond workEnd, so the next call may have to go on. */
  async runUntil(workEnd: number, allowedMs: number): Promise<void> {
    const { log, options, shutdown, timeLimitMs } = this.service;
    if (!options.maintain) return;
    // A relay's due work does not need that much time.
    if (allowedMs <= timeLimitMs) log.writeOnce(LogEvent.NoTimeToMaintain);
    await shutdown.track(() => this.takeDueSteps(workEnd));
  }

  private mayBegin(workEnd: number): boolean {
    const now = performance.now();
    return this.dueAt <= now && now + this.service.timeLimitMs < workEnd && !this.service.shutdown.signal.aborted;
  }

  private async takeDueSteps(workEnd: number): Promise<void> {
    if (this.isRunning) return;
    this.isRunning = true;
    try {
      while (this.mayBegin(workEnd)) await this.inSlot(() => this.takeStep(workEnd));
    } finally {
      this.isRunning = false;
    }
  }

  private async takeStep(workEnd: number): Promise<void> {
    if (!this.mayBegin(workEnd)) return; // the wait for a slot has taken the time
    const { consumer, log, options, transactions } = this.service;
    const db = new Database(transactions, consumer, options);
    try {
      const result = await unsampled(() => transactions.readCommitted((tx) => db.value<string>(tx, db.sql.maintain)));
      if (result !== 'nothing' && result !== 'waiting') return;
    } catch (error) {
      if (isDenied(error)) log.writeOnce(LogEvent.MaintenanceDenied);
      else if (!(error instanceof RunnerStopped)) log.write(LogEvent.MaintenanceFailed, { error });
    }
    this.dueAt = performance.now() + INTERVAL_MS;
  }
}
