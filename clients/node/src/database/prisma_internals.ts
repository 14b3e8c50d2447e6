// Every use of Prisma's private members. They lead to the node-postgres pool behind a PrismaClient.
//
// Prisma returns a connection to its pool even if the ROLLBACK was never sent, as after a
// query_timeout, and the next transaction then commits the failed work. It has no interface for
// discarding a connection, so the pool has to be intercepted. libraryTransaction() checks that it is.

import type { Pool } from 'pg';
import { intercept, offeredLoan } from './lending.js';

interface DriverAdapter {
  startTransaction: (this: DriverAdapter, ...options: unknown[]) => unknown;
  underlyingDriver?: () => Pool;
  dispose(): Promise<void>;
}

/** What new PrismaPg() returns. */
interface Factory {
  adapterName: string;
  externalPool?: Pool | null;
  connect(): Promise<DriverAdapter>;
}

const wrappedClasses = new WeakSet<DriverAdapter>();

/** A pool that PrismaPg has created is private, and shows only when a transaction starts. */
async function interceptPrivatePool(factory: Factory): Promise<void> {
  const sample = await factory.connect(); // which opens no connection
  await sample.dispose();
  const prototype = Object.getPrototypeOf(sample) as DriverAdapter;
  if (!prototype.underlyingDriver || wrappedClasses.has(prototype)) return;
  wrappedClasses.add(prototype);
  const { startTransaction } = prototype;
  prototype.startTransaction = function (...options) {
    if (offeredLoan() && this.underlyingDriver) intercept(this.underlyingDriver());
    return startTransaction.apply(this, options);
  };
}

/** Does nothing for other drivers than @prisma/adapter-pg. */
export async function interceptPoolOf(prisma: object): Promise<void> {
  const factory = (prisma as { _engineConfig?: { adapter?: Factory } })._engineConfig?.adapter;
  if (factory?.adapterName !== '@prisma/adapter-pg') return;
  if (factory.externalPool) intercept(factory.externalPool);
  else if (factory.externalPool === null) await interceptPrivatePool(factory);
}
