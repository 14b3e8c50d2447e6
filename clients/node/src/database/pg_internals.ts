// Every use of node-postgres's private members. Its public interface can neither cancel a query
// nor close a silent connection, and does not show the server's answers to a handler's queries.

import { Socket } from 'node:net';
import type { ClientBase, Connection, Pool, PoolClient } from 'pg';

/** The native client has no connection, and so tells nothing. */
interface ClientInternals {
  connection?: Connection;
  readyForQuery?: boolean;
  pipeline?: boolean;
  processID?: number;
  secretKey?: number;
  _connecting?: boolean;
  getTransactionStatus?: () => string | null;
}

interface Listener {
  onError: (error: unknown) => void;
  onCommand: (answer: { text: string }) => void;
  onReady: (answer: { status: string }) => void;
}

const inside = (client: ClientBase): ClientInternals => client;

/** Returns false if the client does not let it. */
export function listenToServer(client: PoolClient, { onError, onCommand, onReady }: Listener): boolean {
  const { connection } = inside(client);
  const isEmitted = connection !== undefined && connection.listenerCount('readyForQuery') > 0;
  connection?.on('errorMessage', onError).on('commandComplete', onCommand).on('readyForQuery', onReady);
  return isEmitted;
}

export function whenReady(client: PoolClient): Promise<unknown> {
  return new Promise((resolve) => inside(client).connection?.once('readyForQuery', resolve));
}

/** Undefined if the client does not tell. */
export function isReady(client: PoolClient): boolean | undefined {
  return inside(client).readyForQuery;
}

/** Early versions 8 do not tell. */
export function transactionStatusOf(client: ClientBase): string | null | undefined {
  return inside(client).getTransactionStatus?.();
}

/** Returns the client's connection if a query that is made now is certain to run in a transaction. */
export function connectionInTransaction(client: ClientBase): Connection | undefined {
  const internals = inside(client);
  // A query that is under way could be the COMMIT.
  const isIdle = internals.readyForQuery === true && !internals.pipeline;
  return isIdle && transactionStatusOf(client) === 'T' ? internals.connection : undefined;
}

export function isConnecting(client: PoolClient): boolean | undefined {
  return inside(client)._connecting;
}

export function cancelKeyOf(client: PoolClient): { processId: number; secretKey: number } {
  return { processId: inside(client).processID ?? 0, secretKey: inside(client).secretKey ?? 0 };
}

export function socketOf(client: PoolClient): Socket | undefined {
  const stream = inside(client).connection?.stream;
  return stream instanceof Socket ? stream : undefined;
}

/** Closing a client waits for the server, which may never answer. */
export function destroySocket(client: PoolClient): void {
  inside(client).connection?.stream.destroy();
}

/** Pipeline mode refuses them, and a wrapper of query() may expect a promise, or look for BEGIN. */
export function takesCustomQueries(client: PoolClient): boolean {
  const { connection, pipeline } = inside(client);
  // Early versions 8 have a writer of their own, which mangles messages that are sent together.
  if (!connection || 'writer' in connection || pipeline || !socketOf(client)) return false;
  // A wrapper may sit on the prototype, where only its source tells it from the driver's method.
  return client.query.toString().includes('_pulseQueryQueue');
}

/** Includes those that are still connecting. */
export function clientsOf(pool: Pool): PoolClient[] {
  return [...(pool as { _clients?: PoolClient[] })._clients ?? []];
}

/** Names what the time limits need and do not find. The client must be connected. */
export function missingInternals(pool: Pool, client: PoolClient): string[] {
  const { connection, readyForQuery, processID, secretKey } = inside(client);
  // The client itself listens to each event that its connection emits.
  const events = ['errorMessage', 'commandComplete', 'readyForQuery'];
  const found = {
    connection: connection?.stream && events.every((event) => connection.listenerCount(event) > 0),
    readyForQuery: typeof readyForQuery === 'boolean',
    processID: typeof processID === 'number',
    secretKey: typeof secretKey === 'number',
    _connecting: isConnecting(client) === false,
    _clients: clientsOf(pool).length > 0,
  };
  return Object.entries(found).filter(([, isFound]) => !isFound).map(([name]) => name);
}
