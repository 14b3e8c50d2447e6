import type {
  Body, GivenProperties, Headers, Message, Options, Outgoing, Properties, Published,
} from '../types.js';

/** A message as the broker delivered it. */
export interface Incoming extends Message {
  /** Whether an earlier delivery may have reached a handler, and so may have killed a process. */
  redelivered?: boolean | undefined;
}

/**
 * What else a source knows about a message. It is an argument of its own, because programs pass
 * their broker's objects as messages, where these names mean something else.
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

/** What a runner's handler gets. The properties are not enumerable, nor is a null key. */
export interface Consumed<B extends Buffer | string | null = Buffer | string | null> extends Delivery<B> {
  properties: Properties;
  key: string | null;
}

/** Work that cannot be rolled back. It runs after the commit, and is never repeated blindly. */
export interface Effect {
  /**
   * It may throw RetryLater or InvalidMessage only if it certainly did not happen. Any other error
   * leaves the outcome unknown.
   */
  perform: (message: Published) => unknown;
  /** Tells whether an interrupted attempt succeeded. Without true or false, an operator decides. */
  wasDone?: ((message: Published) => Answer | PromiseLike<Answer>) | undefined;
  /** How long an interrupted attempt may still take effect in the other system. Default: 60,000. */
  leaseMs?: number | undefined;
}

type Answer = boolean | null | undefined;

export interface RelayOptions<M extends Outgoing = Published> extends Pick<Options<M>, 'publish' | 'logger'> {
  /** The destinations that are performed instead of published. */
  effects?: Record<string, Effect | Effect['perform']> | undefined;
  /** Where the inbox is. By default it is the one on the search path, or else the only one. */
  schema?: string | undefined;
  /** How long one try, or one call to the database, may take. Default: 60,000. */
  timeLimitMs?: number | undefined;
  /** How long stop() lets running work finish. Default: 20,000. */
  graceMs?: number | undefined;
  /** How long to wait for one confirmation. Default: 30,000. */
  publishTimeoutMs?: number | undefined;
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

export interface StartOptions {
  /** False starts in the background. A refusal is then logged, and shown by status(). */
  wait?: boolean | undefined;
}

/** The answer to a probe. */
export interface Status {
  state: 'starting' | 'ready' | 'waiting_for_database' | 'waiting_for_broker' | 'stuck' | 'stopped';
  /** The reason, for an operator. */
  detail: string | null;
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
  /** Set if the retry loop has taken the message from the inbox. */
  letter?: { failures: number; isLast: boolean };
}
