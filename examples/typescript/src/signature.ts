// Verifies a request that is signed as in the Standard Webhooks specification.
import { createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';

/** A request could otherwise be replayed after its record has expired. */
const TOLERANCE_SECONDS = 300;

export function keyOf(secret: string): Buffer {
  const key = Buffer.from(secret.replace(/^whsec_/, ''), 'base64');
  if (key.length === 0) throw new Error('the signing secret is empty');
  return key;
}

/** Returns the event's id, or null unless the request has a valid and recent signature. */
export function verifiedId(key: Buffer, headers: IncomingHttpHeaders, body: Buffer): string | null {
  const { 'webhook-id': id, 'webhook-timestamp': seconds, 'webhook-signature': signatures } = headers;
  if (typeof id !== 'string' || typeof seconds !== 'string' || typeof signatures !== 'string') return null;

  const isRecent = Math.abs(Date.now() / 1000 - Number(seconds)) <= TOLERANCE_SECONDS;
  const digest = createHmac('sha256', key).update(`${id}.${seconds}.`).update(body).digest('base64');
  const expected = Buffer.from(`v1,${digest}`);
  // There are several while the provider rotates its secret.
  const isSigned = signatures.split(' ').map((signature) => Buffer.from(signature))
    .some((given) => given.length === expected.length && timingSafeEqual(given, expected));
  return isRecent && isSigned ? id : null;
}
