export type Body = Uint8Array | string | null | undefined;

/** Ids with the same text are the same message. Bytes must be UTF-8. */
export interface Message {
  id: string | Uint8Array | number | bigint | null | undefined;
  body?: Body;
}

/** A message of an ordered stream. */
export interface Position {
  stream: string;
  position: number | bigint | string;
  /** The previous position, or null for the first. */
  after: number | bigint | string | null;
  body?: Body;
}

export type Verdict = 'ack' | 'retry' | 'dead';

/** What to tell the broker, with the claim's outcome or else the error. */
export interface Result {
  verdict: Verdict;
  outcome?: string;
  error?: Error;
}

/** A message that a handler sent. Publish it with this id, so that copies are recognized. */
export interface Outgoing {
  id: string;
  destination: string;
  body: Buffer;
  headers: Record<string, unknown>;
}

export type Handler<Tx, M> = (tx: Tx, message: M) => unknown;

/** What the inbox needs from a driver or query builder. */
export interface Adapter<Tx> {
  /** Runs work in a transaction of its own, not a savepoint. Commits, or rolls back and rethrows. */
  transaction<T>(work: (tx: Tx) => Promise<T>): Promise<T>;
  /** Runs a statement with the placeholders $1, $2 and so on. */
  query(tx: Tx, text: string, values: unknown[]): Promise<{ rows: readonly unknown[] }>;
}

export interface Options {
  /** Where the inbox is installed. By default, the search path finds it. */
  schema?: string | undefined;
  /** How to compare the bodies of two messages with the same id. Default: 'bytes'. */
  fingerprint?: 'bytes' | 'json' | 'none' | undefined;
  /** How often a message may fail before it is dead. Default: 3. */
  attempts?: number | undefined;
  /** The wait after an error, times the number of failures. Default: 200. */
  pauseMs?: number | undefined;
  /** The wait for a concurrent copy. By default, lock_timeout applies. */
  maxWaitMs?: number | undefined;
  /** Keep dead letters in the database; false leaves that to the broker. Default: true. */
  storeDead?: boolean | undefined;
  /** Publishes what handlers send, and resolves once the broker has confirmed it. */
  publish?: ((message: Outgoing) => unknown) | undefined;
}

export interface ActOptions<Tx, M> {
  /** Tells whether an interrupted attempt succeeded; undefined means unknown. */
  wasDone?: ((message: M) => boolean | undefined | PromiseLike<boolean | undefined>) | undefined;
  /** Runs in the transaction that completes the record. */
  onDone?: Handler<Tx, M> | undefined;
  /** Default: 60,000. */
  leaseMs?: number | undefined;
}
