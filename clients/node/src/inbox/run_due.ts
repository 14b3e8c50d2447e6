// Runs the retries and sweeps of runDue(), so that a handler that hangs stops neither.

import { UsageError } from '../messages/errors.js';
import { explain, log } from '../messages/log_text.js';
import type { Handler, Letter } from '../types.js';
import { retryDue, sweep } from './due_work.js';
import type { InboxDatabase } from './inbox_database.js';

/** How long retries may delay a sweep. */
const SWEEP_AFTER_MS = 5000;
/** How long one letter may delay the others. */
const HUNG_AFTER_MS = 60_000;
/** A hung handler keeps its connection, so they must not be allowed to exhaust the pool. */
const MAX_LOOPS = 3;

interface Loop {
  startedAt: number;
  /** The letter that is being retried, and since when. */
  id?: string;
  since: number;
  isLogged: boolean;
}

export class Due<Tx> {
  private readonly loops = new Set<Loop>();
  private isSweeping = false;

  constructor(private readonly db: InboxDatabase<Tx>) {}

  async run(handler: Handler<Tx, Letter>): Promise<void> {
    const now = performance.now();
    const loops = [...this.loops];
    const hung = loops.filter(({ since }) => now - since >= HUNG_AFTER_MS);
    for (const loop of hung.filter(({ isLogged }) => !isLogged)) {
      loop.isLogged = true;
      log(this.db, 'error',
        'a retry has been running for over a minute. Only a Runner limits its time.', loop.id);
    }

    if (hung.length === loops.length && loops.length < MAX_LOOPS) await this.retry(handler);
    else if (loops.every(({ startedAt }) => now - startedAt < SWEEP_AFTER_MS)) return;

    if (!this.db.options.publish || this.isSweeping) return;
    this.isSweeping = true;
    await this.logErrors('sweep()', sweep(this.db)).finally(() => { this.isSweeping = false; });
  }

  private async retry(handler: Handler<Tx, Letter>): Promise<void> {
    const loop: Loop = { startedAt: performance.now(), since: performance.now(), isLogged: false };
    function onLetter(id: string): void {
      Object.assign(loop, { id, since: performance.now(), isLogged: false });
    }
    this.loops.add(loop);
    await this.logErrors('retryDue()', retryDue(this.db, handler, { onLetter }))
      .finally(() => this.loops.delete(loop));
  }

  private async logErrors(name: string, job: Promise<unknown>): Promise<void> {
    try {
      await job;
    } catch (error) {
      if (error instanceof UsageError) throw error;
      log(this.db, 'error', `${name} failed ${explain(error)}`);
    }
  }
}
