// What the package can do beyond Adapter where it drives node-postgres itself.

/** The key under which the transactions of fromPool() and fromDrizzle() have a Direct. */
export const DIRECT = Symbol('direct');

/** Such a transaction also takes several statements in one query, if it has no parameters. */
export interface Direct {
  /** Has the statements sent in the same round trip as the COMMIT. */
  beforeCommit(statements: string): void;
  /** Closes the connection without waiting for the server. */
  close(): void;
}

export function directOf(tx: unknown): Direct | undefined {
  return (Object(tx) as { [DIRECT]?: Direct })[DIRECT];
}
