// One transaction's hold on a connection of a node-postgres pool. The connection goes back only if
// it is idle and that transaction has ended, and is destroyed otherwise.

import type { Adapter } from '../types.js';
import { LeftoverCheck } from './leftovers.js';
import type { PgConnection } from './pg_connection.js';
import { destroySocket } from './pg_internals.js';
import type { PgPool } from './pg_pool.js';

/** Another user of the pool may have just begun to connect. */
const MIN_CONNECTING_MS = 1000;

interface Held {
  connection: PgConnection;
  release: (destroy?: boolean) => void;
}

interface Terms {
  /** Only a runner has one, on the clock of performance.now(). */
  deadline?: number;
  /** Whether an open transaction on the connection is a test's, rather than a borrower's leftover. */
  mayJoin?: boolean;
}

export class Loan {
  /** Whether the connection broke, did not answer or was read-only. */
  wasFaulty = false;
  private pool: PgPool | undefined;
  private held: Held | undefined;
  private check: LeftoverCheck | undefined;
  private isWaiting = false;
  private hasEnded = false;
  private returning: Promise<void> | undefined;

  constructor(private readonly terms: Terms = {}) {}

  get hasConnection(): boolean {
    return this.held !== undefined;
  }

  get connection(): PgConnection | undefined {
    return this.held?.connection;
  }

  get canBorrow(): boolean {
    return !this.held && !this.isWaiting && !this.hasEnded;
  }

  /** If there is one, the work must pass its first statement through it. borrow() needs none. */
  get leftoverCheck(): LeftoverCheck | undefined {
    return this.pool ? undefined : this.check;
  }

  /** For an adapter that may not call borrow(). */
  avoidLeftovers<Tx, T>(adapter: Adapter<Tx>, transact: () => Promise<T>): Promise<T> {
    if (this.terms.mayJoin || adapter.maxConnections === 'embedded') return transact();
    this.check = new LeftoverCheck(adapter);
    return this.check.repeat(transact);
  }

  async borrow(pool: PgPool): Promise<PgConnection> {
    this.pool = pool;
    this.isWaiting = true;
    try {
      const connection = await pool.borrow();
      const release = connection.client.release.bind(connection.client);
      if (this.hasEnded) {
        release();
        throw new Error('the connection came too late');
      }
      this.held = { connection, release };
    } finally {
      this.isWaiting = false;
    }
    const { connection } = this.held;
    try {
      if (connection.hasLeftovers) await connection.clearLeftovers(this.terms.mayJoin ?? false);
    } catch (error) {
      this.giveBack(true);
      throw error;
    }
    connection.hasBegun = false;
    return connection;
  }

  /** Without a connection that the package can watch, it only calls the handler. */
  guardHandler<T>(handler: () => Promise<T>): Promise<T> {
    return this.connection?.guardHandler(handler) ?? handler();
  }

  /** Stands in for the client's release(). */
  giveBack(isFaulty: boolean): void {
    const { held } = this;
    if (!held) return;
    this.held = undefined;
    held.connection.liftGuard();
    if (!isFaulty && held.connection.isReusable) held.release();
    else this.settle(isFaulty ? this.destroy(held, true) : this.giveBackIfRecovered(held));
  }

  /** Destroys the connection if it is still held. It takes a second or two at most. */
  async end({ isFaulty = false } = {}): Promise<void> {
    const { held, terms: { deadline } } = this;
    if (this.isWaiting && !this.hasEnded && deadline !== undefined) {
      this.pool?.limitConnecting(Math.max(MIN_CONNECTING_MS, deadline - performance.now()));
    }
    this.hasEnded = true;
    this.held = undefined;
    if (held) this.settle(this.destroy(held, isFaulty));
    await this.returning;
  }

  private settle(returning: Promise<void>): void {
    this.returning = returning.catch(() => undefined); // a handler has destroyed the client itself
  }

  private async giveBackIfRecovered(held: Held): Promise<void> {
    const { connection } = held;
    if (connection.isRecovering && !connection.isBroken) await connection.recover();
    if (connection.isReusable) held.release();
    else await this.destroy(held, true);
  }

  private async destroy({ connection, release }: Held, isFaulty: boolean): Promise<void> {
    const { isBusy, isBroken, isRecovering } = connection;
    this.wasFaulty = isFaulty || isBusy || isBroken;
    try {
      // A cancelled COMMIT is visible before it is replicated, which only a runner allows for.
      if (this.terms.deadline === undefined) return;
      if (this.wasFaulty) this.pool?.distrustAll();
      if (isBusy && !isBroken && !isRecovering) await connection.cancel();
    } finally {
      release(true);
      destroySocket(connection.client);
    }
  }
}
