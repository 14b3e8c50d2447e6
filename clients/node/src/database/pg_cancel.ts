// The protocol's CancelRequest. It needs no session, and poolers pass it on.

import { type NetConnectOpts, connect } from 'node:net';

const CANCEL_REQUEST_CODE = 80877102;
const CANCEL_MS = 1000;

/** Resolves once the server has taken the request, or after a second. It never rejects. */
export function requestCancel(
  server: NetConnectOpts, processId: number, secretKey: number,
): Promise<void> {
  const request = Buffer.alloc(16);
  for (const [i, field] of [request.length, CANCEL_REQUEST_CODE, processId, secretKey].entries()) {
    request.writeInt32BE(field, 4 * i);
  }
  return new Promise((resolve) => {
    // The server closes first. PgBouncer drops a request whose sender has left.
    const socket = connect(server).setTimeout(CANCEL_MS).resume();
    const close = () => socket.destroy();
    socket.on('timeout', close).on('error', close).on('close', () => { resolve(); }).write(request);
  });
}
