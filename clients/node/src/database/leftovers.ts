// Keeps a transaction out of one that the connection's last borrower has left open, if the adapter
// hides its connections. Its BEGIN then draws only a warning, and its COMMIT commits the abandoned work.
//
// So the first statement also asks how old the transaction is, and whether it has written anything.
// If it is somebody else's, the work throws, the adapter rolls it back, and the work starts again.

import { LEFT_OPEN, UsageError } from '../messages/errors.js';
import type { TextRow } from './pg_first_query.js';

/** They come first, because the statement's other columns may write. */
const COLUMNS = `(pg_current_xact_id_if_assigned() IS NOT NULL)::text AS written,
  date_part('epoch', clock_timestamp() - now())::text AS age`;
/** Each connection of a pool may have a leftover. In a test's transaction, no rollback helps. */
const MAX_ROLLBACKS = 100;
/** An adapter may write something itself before the work, such as an audit row. It then does so each time. */
const OWN_WRITES_AFTER = 10;

const writingAdapters = new WeakSet<object>();

/** For one transaction. */
export class LeftoverCheck {
  /** On the clock of process.uptime(), which the fake timers of a program's tests leave running. */
  private calledAt = 0;
  private hasFoundOne = false;
  private writtenCount = 0;

  constructor(private readonly adapter: object) {}

  async repeat<T>(transact: () => Promise<T>): Promise<T> {
    for (let rollbacks = 0; rollbacks < MAX_ROLLBACKS; rollbacks++) {
      this.calledAt = process.uptime();
      try {
        return await transact();
      } catch (error) {
        if (!this.hasFoundOne) throw error;
        this.hasFoundOne = false;
      }
    }
    throw new UsageError(LEFT_OPEN);
  }

  /** Runs the transaction's first SELECT, which must return a row. */
  async query(text: string, run: (text: string) => Promise<TextRow>): Promise<TextRow> {
    const row = await run(text.replace('SELECT', `SELECT ${COLUMNS},`));
    this.hasFoundOne = this.isLeftover(row);
    if (this.hasFoundOne) throw new Error("the connection's last borrower has left a transaction open");
    return row;
  }

  private isLeftover({ written, age }: TextRow): boolean {
    // Both are durations, so the two clocks need not agree.
    if (Number(age) > process.uptime() - this.calledAt) return true;
    // The last borrower may also have begun while the adapter was waiting for the connection.
    if (written !== 'true') {
      writingAdapters.delete(this.adapter);
      return false;
    }
    if (++this.writtenCount >= OWN_WRITES_AFTER) writingAdapters.add(this.adapter);
    return !writingAdapters.has(this.adapter);
  }
}
