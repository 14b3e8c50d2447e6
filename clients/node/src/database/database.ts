// One consumer's access to the database.

import { UsageError, requireFunction } from '../messages/errors.js';
import type { Adapter, Fingerprint, Options, Published } from '../types.js';
import { Conflicts } from './conflicts.js';
import { statements } from './statements.js';
import { lend } from './transaction_guard.js';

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

  constructor(
    protected readonly adapter: Adapter<Tx>, readonly consumer: string, readonly options: Common,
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

  commit<T>(work: (tx: Tx) => Promise<T>): Promise<T> {
    return new Conflicts().repeat(() => this.adapter.transaction((tx) => lend(tx, work)));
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
}
