// Shortcuts beyond Adapter, where the package drives a node-postgres client itself.

import { randomUUID } from 'node:crypto';
import type { EventEmitter } from 'node:events';
import type { PoolClient } from 'pg';
import { sqlstate } from '../messages/errors.js';

/** The key under which the transactions of fromPool() and fromDrizzle() have a Direct. */
export const DIRECT = Symbol('direct');

const ENDS_TRANSACTION = /^(COMMIT|ROLLBACK|PREPARE TRANSACTION)/;
const NO_SUCH_STATEMENT = '26000';

/** The native client has none of these. */
interface Internals {
  connection?: EventEmitter;
  readyForQuery?: boolean;
  processID?: number;
}

const statementNames = new Map<string, string>();

function nameFor(text: string): string {
  // Another copy of this module may share the pool.
  const name = statementNames.get(text) ?? `idem_${randomUUID()}`;
  statementNames.set(text, name);
  return name;
}

/** One for each client. Its transactions also take several statements in one query. */
export class Direct {
  commitQuery = 'COMMIT';
  private hasSeenTrouble = false;
  private canPrepare: boolean | undefined;
  private readonly internals: Internals;

  constructor(private readonly client: PoolClient) {
    this.internals = client;
    this.internals.connection
      ?.on('errorMessage', () => { this.hasSeenTrouble = true; })
      .on('commandComplete', ({ text }: { text: string }) => {
        this.hasSeenTrouble ||= ENDS_TRANSACTION.test(text);
      });
  }

  /** Call it for each new transaction. */
  reset(): void {
    this.commitQuery = 'COMMIT';
    this.hasSeenTrouble = false;
  }

  /** Whether the server's answers show that the transaction is still open, and without an error. */
  get isCertainlyIntact(): boolean {
    return !this.hasSeenTrouble && this.internals.readyForQuery === true;
  }

  /** Has the statements sent in the same round trip as the COMMIT. */
  beforeCommit(statements: string): void {
    this.commitQuery = `${statements}; COMMIT`;
  }

  /**
   * Runs a frequent query that returns pg_backend_pid() as "pid". It is prepared, unless there is
   * a pooler, which may switch sessions. A pooler reports a process id of its own when connecting.
   */
  async queryOften<Row extends { pid: number }>(text: string, values: unknown[]): Promise<Row[]> {
    try {
      const { rows } = await this.client.query<Row>(
        this.canPrepare ? { name: nameFor(text), text, values } : { text, values });
      this.canPrepare ??= rows[0]?.pid === this.internals.processID;
      return rows;
    } catch (error) {
      if (sqlstate(error) === NO_SUCH_STATEMENT) this.canPrepare = false; // as after DISCARD ALL
      throw error;
    }
  }

  /** Closes the connection without waiting for the server. */
  close(): void {
    this.client.end().catch(() => undefined);
  }
}

export function directOf(tx: unknown): Direct | undefined {
  return (Object(tx) as { [DIRECT]?: Direct })[DIRECT];
}
