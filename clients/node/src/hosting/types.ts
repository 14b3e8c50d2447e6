import type { Effect } from '../destinations/types.js';
import type { Options, Outgoing, Published } from '../types.js';

export interface RelayOptions<M extends Outgoing = Published> extends Pick<Options<M>, 'publish' | 'logger'> {
  /** The destinations that are performed instead of published. */
  effects?: Record<string, Effect | Effect['perform']> | undefined;
  /** Where the inbox is. It is needed only if the database has several. */
  schema?: string | undefined;
  /** How long one try, or one call to the database, may take. Default: 60,000. */
  timeLimitMs?: number | undefined;
  /** How long stop() lets running work finish. Default: 20,000. */
  graceMs?: number | undefined;
  /** How long to wait for one confirmation. Default: 30,000. */
  publishTimeoutMs?: number | undefined;
  /** How many messages the dispatcher publishes at once. Without it, few unkeyed ones overlap in publish. */
  publishConcurrency?: number | undefined;
  /**
   * False is for a host that freezes the process between requests. Nothing then runs between calls,
   * and what is stored waits for runDue(). Default: true.
   */
  polling?: boolean | undefined;
  /** Whether to call idem_maintain() about once a minute, which removes old records. Default: false. */
  maintain?: boolean | undefined;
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
