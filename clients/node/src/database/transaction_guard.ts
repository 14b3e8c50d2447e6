// Limits a transaction object to the work that it was made for.

import { UsageError } from '../messages/errors.js';

/** Refuses calls after the work, which would commit on their own or join another transaction. */
export async function lend<Tx, T>(tx: Tx, work: (tx: Tx) => Promise<T>): Promise<T> {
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
