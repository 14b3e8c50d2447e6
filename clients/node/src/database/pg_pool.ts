// A user's node-postgres pool, from which suspect connections are removed as they turn up.

import type { Pool, PoolClient } from 'pg';
import { PgConnection, destroySocket } from './pg_connection.js';

interface Internals {
  _clients?: (PoolClient & { _connecting?: boolean })[];
}

const pools = new WeakMap<Pool, PgPool>();

export class PgPool {
  private readonly connections = new WeakMap<PoolClient, PgConnection>();
  /** The clients that have connected since the last fault. Until there is one, all are trusted. */
  private trusted: WeakSet<PoolClient> | undefined;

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
      connection = new PgConnection(client);
      this.connections.set(client, connection);
    }
    connection.hasBegun = false;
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
    const clients = [...(this.pool as Internals)._clients ?? []];
    setTimeout(() => {
      for (const client of clients) if (client._connecting) destroySocket(client);
    }, milliseconds).unref();
  }
}
