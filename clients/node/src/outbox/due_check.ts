// Asks the database whether anything is left for runDue(). An empty take does not prove that.

import type { Database } from '../database/database.js';
import { interval } from '../database/statements.js';
import type { Service } from '../hosting/service.js';
import { RunnerStopped } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';

export class DueCheck<Tx> {
  /** olderThanMs is that of the dispatcher's takes. */
  constructor(
    private readonly service: Service<Tx>, private readonly db: Database<Tx>, private readonly olderThanMs: number,
  ) {}

  /** Returns undefined if the database does not answer. */
  async hasDue({ withLetters }: { withLetters: boolean }): Promise<boolean | undefined> {
    const { db, service: { effects, log, options, transactions } } = this;
    try {
      return await transactions.readCommitted((tx) => db.value<boolean>(tx, db.sql.hasDue, db.consumer,
        withLetters, interval(this.olderThanMs), [...effects.keys()], options.publish != null));
    } catch (error) {
      if (!(error instanceof RunnerStopped)) log.write(LogEvent.WaitingForDatabase, { error });
      return undefined;
    }
  }
}
