// The dispatcher's side of the database: one transaction records what has ended, and takes more.

import type { Database } from '../database/database.js';
import { interval } from '../database/statements.js';
import type { Service } from '../hosting/service.js';
import { type Failure, type Reported, noteParking } from './failures.js';
import type { Unsent } from './outgoing.js';

export const LEASE_MS = 15_000;
export const RENEW_EVERY_MS = 5000;
/** No try has this number, so renewing it only locks the message. */
export const NO_TRY = -1;

/** What fences a call about a leased message. */
export interface Try {
  id: string;
  try: number;
}

export interface Lease extends Unsent, Try {
  /** The queue that it was taken for: an effect's, or null for the broker's. */
  effect: string | null;
  failures: number;
  hasOrderingKey: boolean;
  storedReason: string | null;
  /** A call that begins later could be overtaken by another process. */
  startBy: number;
  /** Its effect has outlasted the publish timeout. */
  isOverdue?: boolean;
}

export interface Take {
  effect: string | null;
  howMany: number;
  maxBytes: number;
}

export interface Outcomes {
  confirmed: string[];
  givenBack: Try[];
  failed: { report: Try & Failure; key: string; error: Error }[];
}

export function noOutcomes(): Outcomes {
  return { confirmed: [], givenBack: [], failed: [] };
}

export function hasOutcomes({ confirmed, givenBack, failed }: Outcomes): boolean {
  return confirmed.length + givenBack.length + failed.length > 0;
}

/** A message that has not been taken has the try 0. */
export function handlersTry({ id }: Unsent): Try {
  return { id, try: 0 };
}

/** Returns two parameters of a statement. */
export function idsAndTries(tries: Try[]): [string[], string[]] {
  return [tries.map(({ id }) => id), tries.map((each) => String(each.try))];
}

const AGE_EVERY_MS = 5000;
const START_WITHIN_MS = LEASE_MS - RENEW_EVERY_MS;
const LOST = -Infinity;

export class LeaseStore<Tx> {
  private measuredAt = -Infinity;

  constructor(
    private readonly service: Service<Tx>, private readonly db: Database<Tx>,
    private readonly olderThanMs: number,
  ) {}

  /** Records the outcomes, renews the leases that are to be kept, and returns the new ones. */
  async exchange(outcomes: Outcomes, held: Iterable<Lease>, takes: Take[]): Promise<Lease[]> {
    const { shutdown, transactions } = this.service;
    const now = performance.now();
    const aging = [...held].filter(
      ({ startBy }) => startBy !== LOST && startBy - START_WITHIN_MS < now - RENEW_EVERY_MS);
    const measuresAge = now > this.measuredAt + AGE_EVERY_MS && !shutdown.signal.aborted;
    if (!hasOutcomes(outcomes) && aging.length === 0 && takes.length === 0 && !measuresAge) return [];

    const { parked, kept, taken } = await transactions.readCommitted(async (tx) => {
      await this.lockFirst(tx, outcomes, aging);
      const recorded = await this.record(tx, outcomes); // first, so that the take finds the messages behind these
      if (measuresAge) await this.measureAge(tx);
      return { parked: recorded, kept: await this.renew(tx, aging), taken: await this.take(tx, takes) };
    });
    for (const { report, key, error } of outcomes.failed) {
      if (parked.has(report.id)) noteParking(this.service, key, error);
    }
    for (const lease of aging) lease.startBy = kept.has(lease.id) ? now + START_WITHIN_MS : LOST;
    for (const lease of taken) lease.startBy = now + START_WITHIN_MS;
    return taken;
  }

  /**
   * Each statement locks its own messages in the order of their ids, as an operator's decisions do.
   * Several statements would break that order, and could deadlock with a decision.
   */
  private async lockFirst(tx: Tx, { confirmed, givenBack, failed }: Outcomes, aging: Lease[]): Promise<void> {
    const groups = [
      confirmed, ...[givenBack, failed.map(({ report }) => report), aging].map((tries) => tries.map(({ id }) => id))];
    if (groups.filter((ids) => ids.length > 0).length > 1) {
      await this.renew(tx, groups.flat().map((id) => ({ id, try: NO_TRY })));
    }
  }

  /** Returns the ids that it has parked. */
  private async record(tx: Tx, { confirmed, givenBack, failed }: Outcomes): Promise<Set<string>> {
    const { db } = this;
    if (confirmed.length > 0) await db.query(tx, db.sql.sent, confirmed);
    if (givenBack.length > 0) await db.query(tx, db.sql.unsentRelease, db.consumer, ...idsAndTries(givenBack));
    if (failed.length === 0) return new Set();
    const { rows } = await db.query<Reported>(
      tx, db.sql.unsentReport, db.consumer, JSON.stringify(failed.map(({ report }) => report)));
    return new Set(rows.filter(({ fate }) => fate === 'parked').map(({ id }) => id));
  }

  private async measureAge(tx: Tx): Promise<void> {
    const { db } = this;
    this.service.tally.oldestUnsentSeconds = await db.value<number>(tx, db.sql.unsentAge, db.consumer) ?? null;
    this.measuredAt = performance.now();
  }

  /** Leaves out the ids that another relay has taken, or an operator has settled. */
  private async renew(tx: Tx, leases: Try[]): Promise<Set<string>> {
    const { db } = this;
    if (leases.length === 0) return new Set();
    const { rows } = await db.query<{ id: string }>(
      tx, db.sql.unsentRenew, db.consumer, ...idsAndTries(leases), interval(LEASE_MS));
    return new Set(rows.map(({ id }) => id));
  }

  private async take(tx: Tx, takes: Take[]): Promise<Lease[]> {
    const { db } = this;
    if (takes.length === 0) return [];
    const { rows } = await db.query<Lease>(tx, db.sql.unsentLease, db.consumer, JSON.stringify(takes),
      interval(this.olderThanMs), interval(LEASE_MS), [...this.service.effects.keys()]);
    return rows;
  }
}
