import type { Body, Headers, Message, Options } from '../types.js';

/** A message as the broker delivered it. */
export interface Incoming extends Message {
  /** Whether an earlier delivery may have reached a handler, and so may have killed a process. */
  redelivered?: boolean | undefined;
}

/** What a runner's handler gets. Its id, body and headers are the same on every try. */
export interface Delivery<B extends Buffer | string | null = Buffer | string | null> {
  id: string;
  /** A string if it was one, and null if there was none. */
  body: B;
  headers: Headers;
  /** From 1. */
  tryNumber: number;
  /** Aborted at the time limit, and at the end of a shutdown's grace period. */
  readonly signal: AbortSignal;
  /** Stores a message to publish after the commit, and returns its id. */
  send: (destination: string, body: Body, headers?: Headers) => Promise<string>;
}

type Shared = 'fingerprint' | 'publish' | 'logger' | 'observe';

export interface RunnerOptions extends Pick<Options, Shared> {
  /** Where the inbox is. By default it is the one on the search path, or else the only one. */
  schema?: string | undefined;
  /** How many handlers run at once. Default: 10, or fewer for a small pool. */
  slots?: number | undefined;
  /** How long one try may take. Default: 60,000. */
  timeLimitMs?: number | undefined;
  /** How long stop() lets handlers finish. Default: 20,000. */
  graceMs?: number | undefined;
  /** How long to wait for one confirmation. Default: 30,000. */
  publishTimeoutMs?: number | undefined;
}

/** One try of a message, in the form in which the inbox stores it. */
export interface Task {
  /** As the caller passed it, so its id may be invalid. */
  message: Message;
  bytes: Buffer;
  /** JSON, with the marks of encodeIncoming(). */
  headers: string | null;
  /** Set if the retry loop has taken the message from the inbox. */
  letter?: { failures: number; isLast: boolean };
}
