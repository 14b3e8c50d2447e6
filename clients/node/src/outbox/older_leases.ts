// The dispatcher's side of an inbox of 1.4 or 1.5, which can neither select destinations, nor renew
// or end a lease. Its take returns several messages of a queue, so this hands them out one by one.

import type { Database } from '../database/database.js';
import { interval } from '../database/statements.js';
import { type Lease, type Outcomes, type Store, type Take, hasOutcomes } from './leases.js';
import type { Unsent } from './outgoing.js';
import { lineOf } from './publish.js';
import { takeUnsent } from './sweep.js';

export class OlderLeaseStore<Tx> implements Store {
  /** The rest of a queue, by the id of the message that the dispatcher has got. */
  private readonly behind = new Map<string, Lease[]>();

  constructor(private readonly db: Database<Tx>, private readonly olderThanMs: number) {}

  async exchange(outcomes: Outcomes, _held: unknown, [take]: Take[]): Promise<Lease[]> {
    const { db } = this;
    const { confirmed, givenBack, failed } = outcomes;
    const queues = confirmed.map((id) => this.behind.get(id) ?? []).filter((queue) => queue.length > 0);
    const howMany = (take?.howMany ?? 0) - queues.length;
    if (!hasOutcomes(outcomes) && howMany <= 0) return [];

    const rows = await db.commit(async (tx) => {
      if (confirmed.length > 0) await db.query(tx, db.sql.sent, confirmed);
      for (const { id, reason, retry } of failed) await db.query(tx, db.sql.unsentFail, id, reason, retry);
      return howMany > 0 ? takeUnsent(db, tx, howMany, interval(this.olderThanMs)) : [];
    });
    const startBy = performance.now() + db.publishTimeoutMs; // the lease is twice as long
    // What is dropped here is due again when its lease ends.
    for (const id of confirmed) this.behind.delete(id);
    for (const { id } of [...givenBack, ...failed]) this.behind.delete(id);
    return [...queues, ...queuesOf(rows, startBy)].flatMap(([first, ...rest]) => {
      if (first) this.behind.set(first.id, rest);
      return first ?? [];
    });
  }
}

function queuesOf(rows: Unsent[], startBy: number): Iterable<Lease[]> {
  const queues = new Map<string, Lease[]>();
  for (const row of rows) {
    const lease = { ...row, try: 1, effect: null, failures: 0, hasOrderingKey: false, storedReason: null, startBy };
    queues.set(lineOf(row), [...queues.get(lineOf(row)) ?? [], lease]);
  }
  return queues.values();
}
