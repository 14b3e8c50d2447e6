// One consumer's access to the database.

import { setTimeout as sleep } from 'node:timers/promises';
import { CONFLICT, UsageError, asError, requireFunction, sqlstate } from './errors.js';
import { bytesOf } from './messages.js';
import { interval, statements } from './sql.js';
import type { Adapter, Message, Options, Position, Result } from './types.js';

const CONFLICT_RETRIES = 10;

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

/** Refuses calls after the work, which would commit on their own or join another transaction. */
async function lend<Tx, T>(tx: Tx, work: (tx: Tx) => Promise<T>): Promise<T> {
  let ended = false;
  // Getters and methods get the original, because private fields do not work through a proxy.
  const traps: ProxyHandler<Tx & (() => unknown)> = {
    get(target, key) {
      const value: unknown = Reflect.get(target, key);
      return typeof value === 'function' ? new Proxy(value, traps) : value;
    },
    apply(method, self: unknown, values): unknown {
      if (ended) throw new UsageError('the transaction has ended; await every query in the handler');
      return Reflect.apply(method, self === lent ? tx : self, values);
    },
  };
  const lent = tx === Object(tx) ? new Proxy(tx as Tx & (() => unknown), traps) : tx;
  try {
    return await work(lent);
  } finally {
    ended = true;
  }
}

export class Database<Tx> {
  readonly sql;
  readonly attempts;
  readonly pauseMs;
  readonly maxWait;

  constructor(
    private readonly adapter: Adapter<Tx>, readonly consumer: string, readonly options: Options,
  ) {
    const { fingerprint = 'bytes', attempts = 3, pauseMs = 200, maxWaitMs } = options;
    // The database would reject some of these as invalid data, which looks like a bad message.
    if (!consumer || Buffer.byteLength(consumer) > 1024 || consumer.includes('\0')) {
      throw new UsageError('consumer must have 1 to 1024 bytes, and no NUL');
    }
    if (!(attempts >= 1 && isDuration(pauseMs) && isDuration(maxWaitMs ?? 0))) {
      throw new UsageError('attempts must be positive; pauseMs and maxWaitMs finite, not negative');
    }
    if (!['bytes', 'json', 'none'].includes(fingerprint)) {
      throw new UsageError("fingerprint must be 'bytes', 'json' or 'none'");
    }
    if (typeof adapter.transaction !== 'function' || 'exec' in adapter) {
      throw new UsageError('pass an adapter, such as fromPool(pool) or fromPGlite(db)');
    }
    if (options.publish != null) requireFunction('publish', options.publish);
    this.sql = statements(options.schema, fingerprint);
    this.attempts = attempts;
    this.pauseMs = pauseMs;
    this.maxWait = maxWaitMs === undefined ? null : interval(maxWaitMs);
  }

  content(message: Message | Position): Buffer | null {
    return this.options.fingerprint === 'none' ? null : bytesOf(message.body);
  }

  async commit<T>(work: (tx: Tx) => Promise<T>): Promise<T> {
    for (let conflicts = 1; ; conflicts++) {
      try {
        return await this.adapter.transaction((tx) => lend(tx, work));
      } catch (error) {
        if (!CONFLICT.test(sqlstate(error)) || conflicts > CONFLICT_RETRIES) throw error;
      }
      await sleep(Math.random() * 2 ** conflicts);
    }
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

  /** Pauses, because a broker may redeliver at once. */
  async retry(error: unknown): Promise<Result> {
    if (error instanceof UsageError) throw error;
    await sleep(this.pauseMs);
    return { verdict: 'retry', error: asError(error) };
  }
}
