// The inbox's limits on a body. Sending one just to have it refused would take gigabytes.

import { InvalidMessage } from './errors.js';

/** Of a letter that can be retried. */
const LARGEST_BODY = 2 ** 24;
/** Every jsonb value is smaller. */
export const JSONB_LIMIT = 2 ** 28;
const BACKSLASH = 0x5c;

export function isTooLargeToRetry(body: Buffer | null): boolean {
  return body !== null && body.length > LARGEST_BODY;
}

/** For a body that is to be parked in a jsonb string. */
export function checkPayload(body: Buffer | null): void {
  if (body === null || 4 * body.length < JSONB_LIMIT) return;
  if (body.length >= JSONB_LIMIT || escapedLength(body) >= JSONB_LIMIT) {
    throw new InvalidMessage(
      `a body of ${String(body.length)} bytes is too large to park; the limit is 256 MB once it is escaped`);
  }
}

/** That of encode(body, 'escape'). */
function escapedLength(body: Buffer): number {
  let { length } = body;
  for (let i = 0; i < body.length; i++) {
    const byte = body[i] ?? 0;
    if (byte === 0 || byte > 127) length += 3;
    else if (byte === BACKSLASH) length++;
  }
  return length;
}
