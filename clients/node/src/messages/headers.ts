// Converts headers to JSON and back. Bytes are stored as {"$idem_bytes": "<base64>"}.

import type { Headers, Message } from '../types.js';
import { describe } from './error_text.js';

const BYTES = '$idem_bytes';
/** Marks a dead letter whose body was a string, which is how its handler expects it. */
const IS_TEXT = '$idem_text';
/** Marks a message without a body, which is stored with an empty one. */
const NO_BODY = '$idem_no_body';
/** Marks headers that came as fetch's Headers, or in another package's case-insensitive class. */
const IGNORES_CASE = '$idem_ignore_case';
const IS_MAP = '$idem_map';
const NOT_IN_JSONB = /[\0\p{Surrogate}]/u;

const marked = (bytes: Buffer) => ({ [BYTES]: bytes.toString('base64') });

/** Frameworks bring their own implementations of fetch's Headers, so instanceof would not do. */
function isFetchHeaders(value: unknown): boolean {
  return Object.prototype.toString.call(value) === '[object Headers]';
}

/** Converts what JSON.stringify() would mangle, and then lets adjust() see each value. */
function encode(headers: Headers, adjust: (value: unknown) => unknown): string {
  return JSON.stringify(headers, function (this: Record<string, unknown>, key, value: unknown) {
    const original = this[key]; // before toJSON()
    if (ArrayBuffer.isView(original)) {
      return marked(Buffer.from(original.buffer, original.byteOffset, original.byteLength));
    }
    if (original instanceof ArrayBuffer) return marked(Buffer.from(original));
    if (value instanceof Set) return [...value as Set<unknown>];
    const isMap = value instanceof Map || isFetchHeaders(value);
    return adjust(isMap ? Object.fromEntries(value as Iterable<[string, unknown]>) : value);
  });
}

function isBeyondJson(value: unknown): boolean {
  return typeof value === 'bigint' || (typeof value === 'number' && !Number.isFinite(value));
}

/** Never throws, because no header may keep a dead letter from being stored. */
function encodeLeniently(headers: Headers): string {
  try {
    return encode(headers, (value) => {
      if (isBeyondJson(value)) return String(value);
      if (typeof value === 'string' && NOT_IN_JSONB.test(value)) return marked(Buffer.from(value));
      if (typeof value !== 'object' || !value) return value;
      if (!Object.keys(value).some((name) => NOT_IN_JSONB.test(name))) return value;
      return Object.fromEntries(Object.entries(value).map(
        ([name, item]) => [NOT_IN_JSONB.test(name) ? describe(name) : name, item]));
    });
  } catch {
    return '{}'; // circular
  }
}

export function encodeIncoming({ headers, body }: Message): string {
  const encoded = typeof headers === 'object' && headers ? JSON.parse(encodeLeniently(headers)) as object : {};
  return JSON.stringify({
    ...encoded,
    [IS_TEXT]: typeof body === 'string' || undefined,
    [NO_BODY]: body == null || undefined,
    [IGNORES_CASE]: isFetchHeaders(headers) || undefined,
    [IS_MAP]: headers instanceof Map || undefined,
  });
}

export function encodeOutgoing(headers: Headers | undefined): string | null {
  if (!headers) return null;
  return encode(headers, (value) => {
    if (isBeyondJson(value)) throw new TypeError(`JSON cannot hold the header ${String(value)}; pass a string`);
    return value;
  });
}

export function decodeHeaders(json: string | null): Headers {
  // A reviver makes parsing several times slower.
  if (!json?.includes(BYTES)) return JSON.parse(json ?? '{}') as Headers;
  return JSON.parse(json, (_, value: unknown) => {
    const text = (value as Record<string, unknown> | null)?.[BYTES];
    if (typeof text !== 'string' || Object.keys(value as object).length > 1) return value;
    const bytes = Buffer.from(text, 'base64');
    return bytes.toString('base64') === text ? bytes : value;
  }) as Headers;
}

/**
 * The entries also become properties, because handlers written for version 1.3 expect a plain
 * object in a retry.
 */
function fill(headers: Map<string, unknown> | globalThis.Headers, plain: Headers): Headers {
  for (const [name, value] of Object.entries<unknown>(plain)) {
    if (!(name in headers)) Reflect.set(headers, name, value);
    try {
      headers.set(name, value as string);
    } catch {
      // Other implementations allow names that Headers refuses, such as HTTP/2's ":path".
    }
  }
  return headers;
}

export interface Content {
  body: Buffer | string | null;
  headers: Headers;
}

/** Undoes encodeIncoming(), and gives the body its original type. */
export function decodeIncoming(bytes: Buffer, json: string | null): Content {
  const {
    [IS_TEXT]: isText, [NO_BODY]: hasNoBody, [IGNORES_CASE]: ignoresCase, [IS_MAP]: isMap, ...plain
  } = decodeHeaders(json) as Record<string, unknown>;
  let headers: Headers = plain;
  if (ignoresCase === true) headers = fill(new globalThis.Headers(), plain);
  else if (isMap === true) headers = fill(new Map(), plain);
  if (hasNoBody === true && bytes.length === 0) return { body: null, headers };
  return { body: isText === true ? bytes.toString() : bytes, headers };
}
