// A user's node-postgres pool, from which suspect connections are removed as they turn up.

import type { Pool, PoolClient } from 'pg';
import { warnOfLibrary } from '../messages/log_text.js';
import { PgConnection } from './pg_connection.js';
import { clientsOf, destroySocket, isConnecting, missingInternals } from './pg_internals.js';

const pools = new WeakMap<Pool, PgPool>();

export class PgPool {
  private readonly connections = new WeakMap<PoolClient, PgConnection>();
  /** The clients that have connected since the last fault. Until there is one, all are trusted. */
  private trusted: WeakSet<PoolClient> | undefined;
  private isChecked = false;

  private constructor(private readonly pool: Pool) {
    // Without a listener, losing an idle connection would end the process.
    if (pool.listenerCount('error') === 0) pool.on('error', () => undefined);
    pool.on('connect', (client) => this.trusted?.add(client));
  }

  static of(pool: Pool): PgPool {
    const known = pools.get(pool) ?? new PgPool(pool);
    pools.set(pool, known);
    return known;
  }

  async borrow(): Promise<PgConnection> {
    let client = await this.pool.connect();
    for (let left = this.pool.totalCount; left > 0 && this.trusted?.has(client) === false; left--) {
      client.release(true);
      destroySocket(client);
      client = await this.pool.connect();
    }
    let connection = this.connections.get(client);
    if (!connection) {
      if (!this.isChecked) this.checkInternals(client);
      connection = new PgConnection(client);
      this.connections.set(client, connection);
    }
    return connection;
  }

  /** What has silenced one connection, or made it read-only, has probably done so to all. */
  distrustAll(): void {
    this.trusted = new WeakSet();
  }

  /**
   * Gives the clients that are connecting now this much more time. A pool without
   * connectionTimeoutMillis would keep their places for ever.
   */
  limitConnecting(milliseconds: number): void {
    const clients = clientsOf(this.pool);
    setTimeout(() => {
      for (const client of clients) if (isConnecting(client)) destroySocket(client);
    }, milliseconds).unref();
  }

  private checkInternals(client: PoolClient): void {
    this.isChecked = true;
    const missing = missingInternals(this.pool, client);
    if (missing.length === 0) return;
    warnOfLibrary(`this node-postgres lacks ${missing.join(', ')}, so queries and connections that hang ` +
      'may outlast the time limit. Use the JavaScript client of pg 8.');
  }
}
