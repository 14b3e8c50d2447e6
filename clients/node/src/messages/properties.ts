// A message's properties, and the note that stores them under the same names in every language.

import type { GivenProperties, Properties } from '../types.js';
import { describe } from './error_text.js';
import { UsageError } from './errors.js';

/** Text that jsonb cannot hold has been stored as bytes. */
function asText(value: unknown): string | null {
  if (value instanceof Uint8Array) return Buffer.from(value).toString();
  return typeof value === 'string' ? value : null;
}

function asBytes(value: unknown): Buffer | null {
  return typeof value === 'string' || value instanceof Uint8Array ? Buffer.from(value) : null;
}

/** Kafka's clients pass 64-bit numbers as strings or as bigints. */
function asInteger(value: unknown): number | null {
  const isDigits = typeof value === 'string' && /^\d+$/.test(value);
  const number = isDigits || typeof value === 'bigint' ? Number(value) : value;
  return Number.isSafeInteger(number) ? number as number : null;
}

function asDate(value: unknown): Date | null {
  const date = new Date(value instanceof Date ? value : asInteger(value) ?? NaN);
  return Number.isNaN(date.getTime()) ? null : date;
}

function asLists(value: unknown): object | null {
  if (typeof value !== 'object' || !value || Array.isArray(value)) return null;
  const lists = Object.values(value);
  return lists.length > 0 && lists.every((list) => Array.isArray(list)) ? value : null;
}

/** Each conversion returns null for a value of the wrong type. */
const MEMBERS: [name: keyof Properties, storedName: string, convert: (value: unknown) => unknown][] = [
  ['routingKey', 'routing_key', asText],
  ['exchange', 'exchange', asText],
  ['type', 'type', asText],
  ['contentType', 'content_type', asText],
  ['correlationId', 'correlation_id', asText],
  ['replyTo', 'reply_to', asText],
  ['timestamp', 'timestamp', asDate],
  ['topic', 'topic', asText],
  ['partition', 'partition', asInteger],
  ['offset', 'offset', asInteger],
  ['key', 'key', asBytes],
  ['repeatedHeaders', 'repeated_headers', asLists],
];

/** Returns undefined if there is nothing to store. */
export function propertiesToNote(properties: GivenProperties | undefined): object | undefined {
  if (!properties) return undefined;
  let note: Record<string, unknown> | undefined;
  for (const [name, storedName, convert] of MEMBERS) {
    const value = properties[name] == null ? null : convert(properties[name]);
    if (value !== null) (note ??= {})[storedName] = value instanceof Date ? value.getTime() : value;
  }
  return note;
}

/** Ignores whatever is malformed. */
export function propertiesFromNote(note: unknown): Properties {
  const stored = Object(note) as Record<string, unknown>;
  const properties: Partial<Record<keyof Properties, unknown>> = {};
  for (const [name, storedName, convert] of MEMBERS) {
    properties[name] = storedName in stored ? convert(stored[storedName]) : null;
  }
  return properties as Properties;
}

/** Also refuses an incoming message's address, which could send the message back to its handler. */
export function checkOutgoing(properties: GivenProperties, destination: string): void {
  for (const [name, value] of Object.entries(properties)) {
    const [, , convert] = MEMBERS.find(([known]) => known === name) ?? [];
    if (!convert) throw new UsageError(`a message has no property "${describe(name)}"`);
    if (value != null && convert(value) === null) {
      throw new UsageError(`the property ${name} has the wrong type`);
    }
  }
  const { routingKey, topic, partition, offset } = properties;
  if ((routingKey ?? destination) !== destination || (topic ?? destination) !== destination) {
    throw new UsageError(
      "the destination is an outgoing message's routing key or topic. Leave out routingKey and topic.");
  }
  if (partition != null || offset != null) {
    throw new UsageError('an outgoing message cannot set its partition or offset. Give it a key instead.');
  }
}
