// Sends BEGIN and a transaction's first query in one round trip. It is a custom query of
// node-postgres, like pg-cursor, so the client calls the handle methods.

import type { Connection, Submittable } from 'pg';

/** It returns one row, and its column "pid" is pg_backend_pid(). */
export interface FirstStatement {
  text: string;
  columns: readonly string[];
  /** Whether it is worth preparing. */
  isFrequent: boolean;
}

export type TextRow = Record<string, string | null | undefined>;
export type Parameter = string | Buffer | null;

interface Steps {
  needsBegin: boolean;
  needsParse: boolean;
  /** Empty for the unnamed statement. */
  name: string;
}

export class FirstQuery implements Submittable {
  /** For programs that log or trace their queries. */
  readonly text: string;
  private readonly row: TextRow = {};

  /** The client wraps the callback if it has a query_timeout. */
  constructor(
    private readonly statement: FirstStatement, readonly values: Parameter[],
    private readonly steps: Steps, public callback: (error: Error | null, row?: TextRow) => void,
  ) {
    this.text = statement.text;
  }

  submit(wire: Connection): void {
    const { needsBegin, needsParse, name } = this.steps;
    wire.stream.cork();
    try {
      if (needsBegin) {
        wire.parse({ name: '', text: 'BEGIN', types: [] }, true);
        wire.bind({}, true);
        wire.execute({}, true);
      }
      // A query that failed may have left its statement behind.
      if (needsParse && name) wire.close({ type: 'S', name }, true);
      if (needsParse) wire.parse({ name, text: this.text, types: [] }, true);
      wire.bind({ statement: name, values: this.values }, true);
      wire.execute({}, true);
      wire.sync();
    } finally {
      wire.stream.uncork();
    }
  }

  handleDataRow({ fields }: { fields: (string | null)[] }): void {
    this.statement.columns.forEach((column, i) => { this.row[column] = fields[i]; });
  }

  handleCommandComplete(): void {
    // The query ends only when the server is ready for the next.
  }

  handleError(error: Error): void {
    this.callback(error);
  }

  handleReadyForQuery(): void {
    this.callback(null, this.row);
  }
}
