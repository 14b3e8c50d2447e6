// The time limits, and the server's settings that matter to a try.
//
// The runner enforces the time limit, and the server a slightly longer one, which ends the
// transactions of a frozen process. A lease outlasts both.

import type { Adapter } from '../types.js';

const MIN_MARGIN_MS = 2000;
const MAX_SETTING_MS = 2 ** 31 - 1;
const TIMEOUTS = ['statement_timeout', 'idle_in_transaction_session_timeout'];
const GUARDS = ['idem_inbox.require_finish', 'idem_inbox.require_complete'];

export interface Session {
  role: string;
  /** Whether a commit needs idem_finish(). */
  guarded: boolean;
  /** Further columns for the claim's query, which set the server's limits. */
  limits: string;
}

/** Sets a limit, and yields a column that does so again. A shorter limit of the user's stays. */
function shorten(setting: string, milliseconds: number): string {
  const limit = String(Math.min(Math.ceil(milliseconds), MAX_SETTING_MS));
  return `format(', set_config(%L, %L, true) AS ${setting}', '${setting}',
    CASE WHEN current_setting('${setting}')::interval BETWEEN '1 ms' AND '${limit} ms'
    THEN current_setting('${setting}') ELSE set_config('${setting}', '${limit}', true) END)`;
}

export class Settings {
  readonly leaseMs: number;
  /**
   * As the last transaction of watch() found it, such as the retry loop's. Reading it with each
   * claim would cost as much as the claim.
   */
  session: Session = { role: 'none', guarded: true, limits: '' };
  private readonly serverLimitMs: number;

  constructor(readonly timeLimitMs: number) {
    const marginMs = Math.max(MIN_MARGIN_MS, timeLimitMs / 10);
    this.serverLimitMs = timeLimitMs + marginMs;
    this.leaseMs = timeLimitMs + 2 * marginMs;
  }

  /** Returns an adapter whose transactions begin by reading the settings and setting the limits. */
  watch<Tx>(adapter: Adapter<Tx>): Adapter<Tx> {
    // An embedded server freezes with the process, and would not survive the end of its session.
    const limits = adapter.maxConnections === 'embedded' ? ["''"]
      : TIMEOUTS.map((name) => shorten(name, this.serverLimitMs));
    const guards = GUARDS.map(
      (name) => `coalesce(current_setting('${name}', true), 'off') <> 'off'`);
    const query = `SELECT current_setting('role') AS role, ${guards.join(' OR ')} AS guarded,
      ${limits.join(' || ')}::text AS limits`;
    return {
      transaction: (work) => adapter.transaction(async (tx) => {
        this.session = (await adapter.query(tx, query, [])).rows[0] as Session;
        return work(tx);
      }),
      query: (tx, text, values) => adapter.query(tx, text, values),
    };
  }
}
