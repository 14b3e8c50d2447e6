import type { RelayOptions } from '../hosting/types.js';
import type {
  Body, GivenProperties, Headers, Message, Options, Outgoing, Properties, Published,
} from '../types.js';

/**
 * A message as the broker delivered it. Its id must be UTF-8 without U+FFFD, which broker clients
 * put in place of binary data.
 */
export interface Incoming extends Message {
  /** Whether an earlier delivery may have reached a handler, and so may have killed a process. */
  redelivered?: boolean | undefined;
}

/**
 * What else a source knows about a message. It is an argument of its own, because programs pass
 * their broker's objects as messages, where these names mean something else. The runner warns once
 * if it ignores a message's own member key; pass { key: null } if the messages need no order.
 */
export interface Envelope {
  properties?: GivenProperties | undefined;
  /** Messages with the same key take effect in order. Null or empty means unordered. */
  key?: Message['id'];
}

/** What findId and findKey get. */
export interface Arrival<B extends Buffer | string | null = Buffer | string | null> {
  /** Empty if the message has none. */
  id: string;
  body: B;
  headers: Headers;
  properties: Properties;
  key: string | null;
}

/** The basic members of a handler's message. The id, body and headers are the same on every try. */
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
  send: (destination: string, body: Body, headers?: Headers, properties?: GivenProperties) => Promise<string>;
}

/** What a runner's handler gets. */
export interface Consumed<B extends Buffer | string | null = Buffer | string | null> extends Delivery<B> {
  properties: Properties;
  key: string | null;
}

/** A method's parameter is bivariant, so that ConsumeOptions can be used as RunnerOptions. */
type Finder<B extends Buffer | string | null> = { find(message: Arrival<B>): Message['id'] }['find'];

export interface RunnerOptions<
  B extends Buffer | string | null = Buffer | string | null, M extends Outgoing = Outgoing,
> extends RelayOptions<M>, Pick<Options, 'fingerprint' | 'observe'> {
  /** How many handlers run at once. Default: 10, or fewer for a small pool. */
  slots?: number | undefined;
  /** Finds a message's id. After null or an empty result, the message's own id is used. */
  findId?: Finder<B> | undefined;
  /** Finds a message's key, instead of the source. Null or empty means unordered. */
  findKey?: Finder<B> | undefined;
}

/** What tryOnce() returns. */
export interface TryResult {
  /** The claim's, such as 'claimed' or 'duplicate'. */
  outcome: string;
  sent: Published[];
}

/** One try of a message, in the form in which the inbox stores it. */
export interface Task {
  /** As the caller passed it, but with the result of findId. Its id may be invalid. */
  message: Message;
  bytes: Buffer;
  /** JSON, with the marks of encodeIncoming(). */
  headers: string | null;
  key: string | null;
  /** The id that the source gave it. */
  ownId?: Message['id'];
  /** Why it must be parked without a try. */
  defect?: Error;
  /** Without polling: when it stops waiting for the database, on the clock of performance.now(). */
  giveUpAt?: number;
  /** Set if the retry loop has taken the message from the inbox. */
  letter?: { failures: number; isLast: boolean };
}
