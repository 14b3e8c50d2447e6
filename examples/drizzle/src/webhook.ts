// Cancels reservations for the events at POST /cancellations, which are signed as in the Standard Webhooks specification.
import { createHmac, timingSafeEqual } from 'node:crypto';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { deliver } from './inbox.js';
import { cancel, parseOrder } from './orders.js';

const MAX_BODY_BYTES = 1_000_000;
/** A request could otherwise be replayed after its record has expired. */
const TOLERANCE_SECONDS = 300;

export function createWebhook(secret: string): Server {
  const key = Buffer.from(secret.replace(/^whsec_/, ''), 'base64');
  if (key.length === 0) throw new Error('the signing secret is empty'); // anybody could sign with it

  return createServer(async (request, response) => {
    response.statusCode = await receive(key, request).catch((error) => {
      console.error(error);
      return 500; // the sender delivers the event again
    });
    response.end();
  });
}

/** Returns the response's status, and a success only after the commit. */
async function receive(key: Buffer, request: IncomingMessage): Promise<number> {
  if (request.method !== 'POST' || request.url !== '/cancellations') return 404;
  const length = request.headers['content-length'];
  if (length === undefined) return 411;
  if (Number(length) > MAX_BODY_BYTES) return 413;

  const bytes = await buffer(request);
  const id = verifiedId(key, request, bytes);
  if (!id) return 401;
  const body = bytes.toString();
  const order = parseOrder(body);
  if (!order) return 400;

  await deliver({ id, consumer: 'cancellations', body }, (tx) => cancel(tx, order));
  return 204;
}

/** Returns the event's id, or null unless the request has a valid and recent signature. */
function verifiedId(key: Buffer, { headers }: IncomingMessage, body: Buffer): string | null {
  const { 'webhook-id': id, 'webhook-timestamp': seconds, 'webhook-signature': signatures } = headers;
  if (typeof id !== 'string' || typeof seconds !== 'string' || typeof signatures !== 'string') return null;

  const isRecent = Math.abs(Date.now() / 1000 - Number(seconds)) <= TOLERANCE_SECONDS;
  const digest = createHmac('sha256', key).update(`${id}.${seconds}.`).update(body).digest('base64');
  const expected = Buffer.from(`v1,${digest}`);
  // There are several while the sender rotates its secret.
  const isSigned = signatures.split(' ').map((signature) => Buffer.from(signature))
    .some((given) => given.length === expected.length && timingSafeEqual(given, expected));
  return isRecent && isSigned ? id : null;
}
