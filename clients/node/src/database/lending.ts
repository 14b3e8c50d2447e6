// Ties a transaction's loan to the connection that its adapter takes.
//
// Kysely and Prisma call pool.connect() themselves and never show the client, and a user's adapter
// may wrap one of ours. So the loan is offered through the asynchronous context, from the call of
// transaction() until the work begins. The pool's other users see no offer, and are not affected.

import { AsyncLocalStorage } from 'node:async_hooks';
import type { Pool, PoolClient } from 'pg';
import { ROLLED_BACK, UsageError } from '../messages/errors.js';
import { warnOfLibrary } from '../messages/log_text.js';
import type { Adapter } from '../types.js';
import { Loan } from './loan.js';
import type { Ending } from './pg_connection.js';
import { PgPool } from './pg_pool.js';

export type Work<Tx, T> = (tx: Tx) => Promise<T>;
type Transact<Tx, T> = (work: Work<Tx, T>) => Promise<T>;

/** With defersBegin, the work must start with PgConnection.queryFirst(). */
export type OnLoan<Tx> = <T>(loan: Loan, work: Work<Tx, T>, defersBegin: boolean) => Promise<T>;

const offers = new AsyncLocalStorage<{ loan: Loan | undefined }>();
const intercepted = new WeakSet<Pool>();
/** By an adapter's transaction function, so that an adapter which replaces it is not bypassed. */
const shortcuts = new WeakMap<object, unknown>();
const ownQueries = new WeakSet<object>();

/** Marks the query function of an adapter that has a PgConnection, which may then stand in for it. */
export function ownQuery<Tx>(query: Adapter<Tx>['query']): Adapter<Tx>['query'] {
  ownQueries.add(query);
  return query;
}

export function hasOwnQuery<Tx>(adapter: Adapter<Tx>): boolean {
  return ownQueries.has(Reflect.get(adapter, 'query'));
}

export function offeredLoan(): Loan | undefined {
  const loan = offers.getStore()?.loan;
  return loan?.canBorrow ? loan : undefined;
}

function offering<Tx, T>(loan: Loan, transact: Transact<Tx, T>, work: Work<Tx, T>): Promise<T> {
  const offer: { loan: Loan | undefined } = { loan };
  return offers.run(offer, transact, (tx) => {
    offer.loan = undefined;
    return work(tx);
  });
}

/** The caller ends the loan. */
export function transactOnLoan<Tx, T>(
  adapter: Adapter<Tx>, loan: Loan, work: Work<Tx, T>, { defersBegin }: { defersBegin: boolean },
): Promise<T> {
  // Before Node.js 24, an asynchronous context slows down every promise of the process.
  const shortcut = shortcuts.get(Reflect.get(adapter, 'transaction')) as OnLoan<Tx> | undefined;
  return shortcut?.(loan, work, defersBegin) ??
    loan.avoidLeftovers(adapter, () => offering(loan, (job) => adapter.transaction(job), work));
}

/** Makes the transaction function of an adapter that borrows its connection itself. */
export function ownTransaction<Tx>(onLoan: OnLoan<Tx>): Adapter<Tx>['transaction'] {
  const transaction = <T>(work: Work<Tx, T>) => onLoan(offeredLoan() ?? new Loan(), work, false);
  shortcuts.set(transaction, onLoan);
  return transaction;
}

/**
 * Makes the transaction function of a library whose pool is intercepted. It warns once if the
 * library has begun a transaction without taking up the loan.
 */
export function libraryTransaction<Tx>(
  transact: Adapter<Tx>['transaction'], { library, remedy }: { library: string; remedy: string },
): Adapter<Tx>['transaction'] {
  let hasWarned = false;

  async function transactChecked<T>(loan: Loan, work: Work<Tx, T>): Promise<T> {
    let ending: Ending | undefined;
    const result = await transact((tx) => {
      if (loan.canBorrow && !hasWarned) {
        hasWarned = true;
        warnOfLibrary(`cannot reach ${library}'s connections, so queries and connections that hang ` +
          `may outlast the time limit. ${remedy}`);
      }
      const { connection } = loan;
      ending = connection?.reset();
      return connection ? connection.cancelAfterError(work(tx)) : work(tx);
    });
    // Prisma and older versions of Kysely do not read the answer to their COMMIT.
    if (ending?.isRollback) throw new UsageError(ROLLED_BACK);
    return result;
  }

  return async <T>(work: Work<Tx, T>) => {
    const offered = offeredLoan();
    if (offered) return transactChecked(offered, work);
    const loan = new Loan();
    try {
      return await offering<Tx, T>(loan, (job) => transactChecked(loan, job), work);
    } finally {
      await loan.end();
    }
  };
}

/** Has pool.connect() take up a loan that is on offer. */
export function intercept(pool: Pool): void {
  if (intercepted.has(pool)) return;
  intercepted.add(pool);
  const pgPool = PgPool.of(pool);
  const connect = pool.connect.bind(pool) as (...callback: unknown[]) => unknown;

  async function borrow(loan: Loan): Promise<PoolClient> {
    const { client } = await loan.borrow(pgPool);
    client.release = (error) => { loan.giveBack(Boolean(error)); };
    return client;
  }
  Object.assign(pool, {
    connect(...callback: unknown[]) {
      const loan = callback.length === 0 && offeredLoan();
      return loan ? borrow(loan) : connect(...callback);
    },
  });
}
