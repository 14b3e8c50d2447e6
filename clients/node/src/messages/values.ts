// Converts messages to SQL values.

import { isUtf8 } from 'node:buffer';
import { createHash } from 'node:crypto';
import { inspect } from 'node:util';
import type { Body, Fingerprint, Message, Position, Result } from '../types.js';
import { InvalidMessage, UsageError, classify } from './errors.js';

const BOM = Buffer.from('\ufeff');

export function isPosition(message: Message | Position): message is Position {
  return 'stream' in message && 'position' in message && 'after' in message;
}

/** Returns undefined if the id is missing or is not text. */
export function textOfId(id: Message['id']): string | undefined {
  if (id instanceof Uint8Array && isUtf8(id)) id = Buffer.from(id).toString();
  else if (typeof id === 'bigint' || Number.isSafeInteger(id)) id = String(id);
  // Broker clients decode invalid UTF-8 to U+FFFD, and drivers encode lone surrogates as that.
  // Either could make two ids equal.
  return typeof id === 'string' && !/[\0\ufffd\p{Surrogate}]/u.test(id) ? id : undefined;
}

/** Returns the id as text. A driver would encode a Buffer differently in an array. */
export function keyOf(message: Message | Position): string {
  if (isPosition(message)) return `${message.stream}@${String(message.position)}`;
  const id = textOfId(message.id);
  if (id === undefined) throw new InvalidMessage('the message id is missing or is not text');
  return id;
}

/** Whether the inbox takes it as an id, a key, a consumer or a destination. */
export function isValidName(name: unknown): boolean {
  return typeof name === 'string' && name !== '' && Buffer.byteLength(name) <= 1024 &&
    !/[\0\p{Surrogate}]/u.test(name);
}

/** Identifies a message in the log and in memory, even if its id is invalid. */
export function nameOf(message: Message | Position): string {
  try {
    return keyOf(message);
  } catch {
    return inspect((message as Message).id);
  }
}

export function bytesOf(body: Body): Buffer | null {
  if (body == null || Buffer.isBuffer(body)) return body ?? null;
  if (typeof body === 'string' || body instanceof Uint8Array) return Buffer.from(body);
  throw new UsageError('a body must be a string, a Uint8Array or null');
}

/** Returns what the fingerprint is computed from. PostgreSQL's JSON has no byte order mark. */
export function contentOf(message: Message | Position, fingerprint: Fingerprint): Buffer | null {
  const body = fingerprint === 'none' ? null : bytesOf(message.body);
  return fingerprint === 'json' && body?.subarray(0, 3).equals(BOM) ? body.subarray(3) : body;
}

/** What idem_fingerprint() returns for bytea. */
export function fingerprintOf(body: Buffer): Buffer {
  return createHash('sha256').update(body).digest().subarray(0, 16);
}

/** For claimMany. Drivers send an array as text, which costs far more than hashing here. */
export function contentInBatch(message: Message | Position, fingerprint: Fingerprint): Buffer | null {
  const body = contentOf(message, fingerprint);
  return body && fingerprint === 'bytes' ? fingerprintOf(body) : body;
}

/** Runs a job that computes a fingerprint. A body that turns out to be no JSON counts as bytes. */
export function withFingerprint<T>(
  fingerprint: Fingerprint, job: (fingerprint: Fingerprint) => Promise<T>,
): Promise<T> {
  if (fingerprint !== 'json') return job(fingerprint);
  return job('json').catch((error: unknown) => {
    if (classify(error) !== 'invalid') throw error;
    return job('bytes');
  });
}

/** Whether one SQL call can claim these consecutive messages. */
export function sharesClaim(first: Message | Position, second: Message | Position): boolean {
  if (!isPosition(first) || !isPosition(second)) return isPosition(first) === isPosition(second);
  return first.stream === second.stream && String(first.position) === String(second.after);
}

/** Not enumerable, so that a result compares and serializes the same whatever the handler returns. */
export function withValue(result: Result, value: unknown): Result {
  return Object.defineProperty(result, 'value', { value, writable: true });
}

/** Without an error, the message is a mismatch. Without a state, it has not been stored. */
export function dead(error: Error | undefined, state: Result['state']): Result {
  const result: Result = error ? { verdict: 'dead', error } : { verdict: 'dead', outcome: 'mismatch' };
  return Object.defineProperty(result, 'state', { value: state, writable: true });
}
