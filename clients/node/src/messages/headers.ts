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
// Notes are stored among the headers, but programs can neither see nor set them there.
const PROPERTIES = '$idem_properties';
const KEY = '$idem_key';
const NO_ID = '$idem_no_id';
const SEND = '$idem_send';
const NOTES = [PROPERTIES, KEY, NO_ID, SEND];
const RESERVED = [...NOTES, IS_TEXT, NO_BODY, IGNORES_CASE, IS_MAP];
const MAY_HAVE_NOTES = /\$idem_(properties|key|no_id|send)/;
const NOT_IN_JSONB = /[\0\p{Surrogate}]/u;

/** The notes of a letter. */
export interface Notes {
  properties?: unknown;
  key: string | null;
  /** Set if it is parked for lack of an id. It is the id from the source, which may be empty. */
  ownId?: string | undefined;
}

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

function asJsonObject(value: unknown): object | undefined {
  return typeof value === 'object' && value ? JSON.parse(encodeLeniently(value)) as object : undefined;
}

function removeAll<T extends object>(names: string[], headers: T): T {
  for (const name of names) {
    if (name in headers) Reflect.deleteProperty(headers, name);
  }
  return headers;
}

function encodeNotes({ properties, key, ownId }: Notes): object {
  return { [PROPERTIES]: asJsonObject(properties), [KEY]: key ?? undefined, [NO_ID]: ownId };
}

/** Replaces the notes in a letter's headers. */
export function withNotes(json: string | null, notes: Notes): string {
  return JSON.stringify({ ...JSON.parse(json ?? '{}') as object, ...encodeNotes(notes) });
}

/** Ignores a note that is malformed. */
export function notesOf(json: string | null): Notes {
  if (!MAY_HAVE_NOTES.test(json ?? '')) return { key: null };
  const { [PROPERTIES]: properties, [KEY]: key, [NO_ID]: ownId } =
    decodeHeaders(json) as Record<string, unknown>;
  return {
    properties,
    key: typeof key === 'string' && key !== '' ? key : null,
    ownId: typeof ownId === 'string' ? ownId : undefined,
  };
}

/** Whether a runner with one slot has stored the letter as a redelivery without a key. */
export function hasEmptyKey(json: string | null): boolean {
  return decodeHeaders(json)[KEY] === '';
}

/** Names the headers that may have lost digits, as amqplib's 64-bit integers do. */
export function roundedHeaders(headers: Headers): string[] {
  return Object.keys(headers).filter(
    (name) => Number.isInteger(headers[name]) && !Number.isSafeInteger(headers[name]));
}

export function encodeIncoming({ headers, body }: Message, notes?: Omit<Notes, 'ownId'>): string {
  // Every message comes through here, and one literal with computed names is much slower.
  const stored: Record<string, unknown> = removeAll(RESERVED, { ...asJsonObject(headers) });
  if (typeof body === 'string') stored[IS_TEXT] = true;
  if (body == null) stored[NO_BODY] = true;
  if (isFetchHeaders(headers)) stored[IGNORES_CASE] = true;
  if (headers instanceof Map) stored[IS_MAP] = true;
  if (notes?.properties ?? notes?.key) Object.assign(stored, encodeNotes(notes));
  return JSON.stringify(stored);
}

function encodeStrictly(headers: Headers): string {
  return encode(headers, (value) => {
    if (isBeyondJson(value)) throw new TypeError(`JSON cannot hold the header ${String(value)}; pass a string`);
    return value;
  });
}

export function encodeOutgoing(headers: Headers | undefined, note?: object): string | null {
  const json = headers ? encodeStrictly(headers) : null;
  if (!note && !MAY_HAVE_NOTES.test(json ?? '')) return json;
  const own = removeAll(NOTES, { ...JSON.parse(json ?? '{}') as object });
  return JSON.stringify({ ...own, [SEND]: asJsonObject(note) });
}

export function decodeOutgoing(json: string | null): { headers: Headers; note: unknown } {
  const headers = decodeHeaders(json);
  const note: unknown = headers[SEND];
  return { headers: removeAll(NOTES, headers), note };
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

function fill(headers: Map<string, unknown> | globalThis.Headers, plain: Headers): Headers {
  for (const [name, value] of Object.entries<unknown>(plain)) {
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
  let headers: Headers = removeAll(NOTES, plain);
  if (ignoresCase === true) headers = fill(new globalThis.Headers(), plain);
  else if (isMap === true) headers = fill(new Map(), plain);
  if (hasNoBody === true && bytes.length === 0) return { body: null, headers };
  return { body: isText === true ? bytes.toString() : bytes, headers };
}
