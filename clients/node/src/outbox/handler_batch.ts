// The unkeyed messages of one claim, while its slot delivers them. It does not take them, because
// the dispatchers leave them alone for a minute. It leases them if that minute runs out.

import type { Database } from '../database/database.js';
import { interval } from '../database/statements.js';
import type { Hold } from '../effects/effect_record.js';
import type { Failure, Reported } from './failures.js';
import { LEASE_MS, NO_TRY, RENEW_EVERY_MS, handlersTry, idsAndTries } from './leases.js';
import type { Unsent } from './outgoing.js';

export const LEFT_TO_HANDLER_MS = 60_000;
/** So many messages may be read again before each effect. */
const SHORT_LIST = 10;

export class HandlerBatch<Tx> {
  private readonly left: Set<Unsent>;
  /** The messages that a dispatcher has taken, or that have failed before. */
  private readonly lost = new Set<Unsent>();
  /** Confirmed, but not yet deleted. */
  private readonly confirmed: string[] = [];
  private isLeased = false;

  private constructor(private readonly db: Database<Tx>, rows: Unsent[], private renewAt: number) {
    this.left = new Set(rows);
  }

  static async read<Tx>(db: Database<Tx>, id: string): Promise<HandlerBatch<Tx>> {
    const askedAt = performance.now();
    const rows = await db.rows<Unsent & { ageMs: number }>(db.sql.unsentOfClaim, id, db.consumer);
    const dueAt = askedAt - (rows[0]?.ageMs ?? 0) + LEFT_TO_HANDLER_MS;
    const batch = new HandlerBatch(db, rows, dueAt - LEASE_MS);
    await batch.renewIfDue(); // after a slow handler, or for the duplicate after a crash
    return batch;
  }

  /** The message to deliver now. */
  get next(): Unsent | undefined {
    const [first] = this.left;
    return first && !this.lost.has(first) ? first : undefined;
  }

  /** A renewal finds the message by its id, but writes it and hides it from a redelivery. */
  holdOf(row: Unsent): Hold {
    const attempt = this.left.size > SHORT_LIST ? handlersTry(row) : { id: row.id, try: NO_TRY };
    return { ...attempt, leaseMs: LEFT_TO_HANDLER_MS, claim: row.key };
  }

  /** Only a lease tells whether it has failed before. */
  async isUntried(row: Unsent): Promise<boolean> {
    if (!this.isLeased) await this.renew();
    return !this.lost.has(row);
  }

  confirm(row: Unsent): void {
    this.confirmed.push(row.id);
    this.remove(row);
  }

  remove(row: Unsent): void {
    this.left.delete(row);
  }

  /** Call it at intervals. */
  async save(): Promise<void> {
    await this.deleteConfirmed();
    await this.renewIfDue();
  }

  async deleteConfirmed(): Promise<void> {
    const ids = [...this.confirmed];
    if (ids.length > 0) await this.db.rows(this.db.sql.sent, ids);
    this.confirmed.splice(0, ids.length);
  }

  /** Makes the rest due at once, and returns whether there is any. */
  async handOver(): Promise<boolean> {
    const { db } = this;
    if (this.left.size === 0) return false;
    await db.rows(db.sql.unsentRelease, db.consumer, ...idsAndTries([...this.left].map(handlersTry)));
    return true;
  }

  /** Returns whether it has parked the message. */
  report(row: Unsent, failure: Failure): Promise<boolean> {
    const { db } = this;
    return db.commit(async (tx) => {
      const failed = JSON.stringify([{ ...handlersTry(row), ...failure }]);
      const { rows: [reported] } = await db.query<Reported>(tx, db.sql.unsentReport, db.consumer, failed);
      if (reported?.fate !== 'stale') return reported?.fate === 'parked';
      // It has failed or was taken before, and so is on the schedule already.
      return await db.value(tx, db.sql.unsentFail, row.key, db.consumer, failure.reason, row.id, failure.retry) === true;
    });
  }

  private async renewIfDue(): Promise<void> {
    if (performance.now() >= this.renewAt) await this.renew();
  }

  private async renew(): Promise<void> {
    const { db } = this;
    const askedAt = performance.now();
    const rows = [...this.left];
    const kept = await db.rows<{ id: string }>(
      db.sql.unsentRenew, db.consumer, ...idsAndTries(rows.map(handlersTry)), interval(LEASE_MS));
    const keptIds = new Set(kept.map(({ id }) => id));
    for (const row of rows) if (!keptIds.has(row.id)) this.lost.add(row);
    this.renewAt = askedAt + RENEW_EVERY_MS;
    this.isLeased = true;
  }
}
