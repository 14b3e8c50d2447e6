// One consumer's access to the database.

import { reasonOf } from '../messages/error_text.js';
import { UsageError, asError, requireFunction, sqlstate } from '../messages/errors.js';
import { NOT_INSTALLED, notInstalled } from '../messages/log_text.js';
import type { Adapter, Fingerprint, Options, Published } from '../types.js';
import { Conflicts } from './conflicts.js';
import { statements } from './statements.js';
import { lend } from './transaction_guard.js';

const MISSING_OR_FORBIDDEN = ['42883', '42501'];
const RECHECK_MS = 60_000;

/** The options that an Inbox and a Runner share. */
type Common = Pick<
  Options<Published>, 'schema' | 'fingerprint' | 'publish' | 'publishTimeoutMs' | 'logger' | 'observe'>;

export interface Rows<Row> {
  rows: Row[];
}

export interface Value<T> {
  value: T;
}

/** 2 ** 31 is the limit of timers. */
export function isDuration(milliseconds: number): boolean {
  return milliseconds >= 0 && milliseconds < 2 ** 31;
}

/** PGlite, Sequelize and TypeORM have methods of the same names. */
function isAdapter(value: unknown): boolean {
  const fields = Object(value) as Record<string, unknown>;
  return typeof fields.transaction === 'function' && typeof fields.query === 'function' &&
    !['exec', 'getDialect', 'createQueryRunner'].some((name) => name in fields);
}

export class Database<Tx> {
  readonly sql;
  /** The statements for a body that turns out to be no JSON. */
  private readonly bytesSql;
  readonly fingerprint;
  readonly publishTimeoutMs;
  readonly logger;
  /** When each function was last found to be unavailable. */
  private readonly missing = new Map<string, number>();

  constructor(
    private readonly adapter: Adapter<Tx>, readonly consumer: string, readonly options: Common,
  ) {
    const { fingerprint = 'bytes', publishTimeoutMs = 30_000, logger = console } = options;
    // The database would reject some of these as invalid data, which looks like a bad message.
    if (!consumer || Buffer.byteLength(consumer) > 1024 || consumer.includes('\0')) {
      throw new UsageError('consumer must have 1 to 1024 bytes, and no NUL');
    }
    if (!(publishTimeoutMs > 0 && isDuration(publishTimeoutMs))) {
      throw new UsageError('publishTimeoutMs must be positive and finite');
    }
    if (!['bytes', 'json', 'none'].includes(fingerprint)) {
      throw new UsageError("fingerprint must be 'bytes', 'json' or 'none'");
    }
    if (!isAdapter(adapter)) {
      throw new UsageError('pass an adapter, such as fromPool(pool) or fromDrizzle(db)');
    }
    if (options.publish != null) requireFunction('publish', options.publish);
    if (options.observe != null) requireFunction('observe', options.observe);
    for (const name of ['warn', 'error']) requireFunction(`logger.${name}`, Reflect.get(Object(logger), name));
    this.sql = statements(options.schema, fingerprint);
    this.bytesSql = fingerprint === 'json' ? statements(options.schema, 'bytes') : this.sql;
    this.fingerprint = fingerprint;
    this.publishTimeoutMs = publishTimeoutMs;
    this.logger = logger;
  }

  /** The statements that compute this kind of fingerprint. */
  sqlFor(fingerprint: Fingerprint) {
    return fingerprint === this.fingerprint ? this.sql : this.bytesSql;
  }

  /**
   * Knex reports success as soon as a handler commits or rolls back, and the rest of the work then
   * fails. That error counts, unless hasCommitted() finds that it was a commit.
   */
  commit<T>(
    work: (tx: Tx) => Promise<T>, conflicts = new Conflicts(), hasCommitted?: () => Promise<boolean>,
  ): Promise<T> {
    return conflicts.repeat(async () => {
      let working: Promise<T> | undefined;
      const result = await this.adapter.transaction((tx) => working = lend(tx, work));
      try {
        await working;
      } catch (error) {
        if (!await hasCommitted?.()) throw error;
      }
      return result;
    });
  }

  query<Row>(tx: Tx, text: string, ...values: unknown[]): Promise<Rows<Row>> {
    return this.adapter.query(tx, text, values) as Promise<Rows<Row>>;
  }

  async value<T>(tx: Tx, text: string, ...values: unknown[]): Promise<T | undefined> {
    return (await this.query<Value<T | null>>(tx, text, ...values)).rows[0]?.value ?? undefined;
  }

  /** Runs a statement in a transaction of its own. Its first parameters are key and consumer. */
  call<T>(text: string, key: string, ...values: unknown[]): Promise<T | undefined> {
    return this.commit((tx) => this.value<T>(tx, text, key, this.consumer, ...values));
  }

  /** Runs a statement in a transaction of its own. */
  async rows<Row>(text: string, ...values: unknown[]): Promise<Row[]> {
    return (await this.commit((tx) => this.query<Row>(tx, text, ...values))).rows;
  }

  /** Calls a function of 1.3 or later. Undefined if the inbox is older or the grant is missing. */
  async ifAvailable<T>(name: string, consequence: string, job: () => Promise<T>): Promise<T | undefined> {
    if (performance.now() < (this.missing.get(name) ?? -Infinity) + RECHECK_MS) return undefined;
    try {
      return await job();
    } catch (error) {
      if (NOT_INSTALLED.includes(sqlstate(error)) && !await this.isInstalled()) {
        notInstalled.add(asError(error));
        throw error;
      }
      if (!MISSING_OR_FORBIDDEN.includes(sqlstate(error))) throw error;
      this.unavailable(name, reasonOf(error), consequence);
      return undefined;
    }
  }

  private isInstalled(): Promise<boolean | undefined> {
    return this.commit((tx) => this.value(tx, this.sql.exists, `${this.sql.prefix}idem_version`));
  }

  /** Warns once. */
  unavailable(name: string, reason: string, consequence: string): void {
    if (!this.missing.has(name)) {
      this.logger.warn(`${name} is unavailable (${reason}), so ${consequence}. ` +
        'Update the inbox and repeat idem_grant() for this role.');
    }
    this.missing.set(name, performance.now());
  }
}
