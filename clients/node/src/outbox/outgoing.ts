// Converts an outgoing message to its stored form and back.

import { randomUUID } from 'node:crypto';
import { UsageError } from '../messages/errors.js';
import { decodeOutgoing, encodeOutgoing } from '../messages/headers.js';
import { checkOutgoing, propertiesFromNote, propertiesToNote } from '../messages/properties.js';
import { isValidName, textOfId } from '../messages/values.js';
import type { Published, SendOptions } from '../types.js';

export interface Unsent {
  id: string;
  destination: string;
  body: Uint8Array | null;
  headers: string | null;
  /** Of the incoming message. */
  key: string;
}

/** The members that only an outgoing message's note has. */
interface SendNote {
  ordering_key?: unknown;
  /** It marks the message as an effect. */
  idempotency_key?: unknown;
  /** The inbox derives the id from it, and does not store it. */
  id_name?: unknown;
}

function checkedText(property: string, value: string | number | bigint, nullMeans: string): string | undefined {
  const text = textOfId(value);
  if (isValidName(text)) return text;
  throw new UsageError(`the property ${property} must be an integer, or text of 1 to 1024 bytes without NUL. ` +
    `Pass null for ${nullMeans}.`);
}

/** Returns the JSON for idem_send(). With an idempotency key, the message is marked as an effect. */
export function headersToStore(
  destination: string, { headers, properties }: SendOptions, idempotencyKey?: string,
): string | null {
  const { orderingKey, isEffect, idName, ...others } = properties ?? {};
  checkOutgoing(others, destination);
  if (typeof (isEffect ?? false) !== 'boolean') throw new UsageError('the property isEffect has the wrong type');
  const note: SendNote = { ...propertiesToNote(properties) };
  if (orderingKey != null) note.ordering_key = checkedText('orderingKey', orderingKey, 'no order');
  if (idName != null) note.id_name = checkedText('idName', idName, 'a random id');
  if (idempotencyKey ?? isEffect) note.idempotency_key = idempotencyKey ?? randomUUID();
  return encodeOutgoing(headers, Object.keys(note).length > 0 ? note : undefined);
}

export function outgoingOf({ id, destination, body, headers: json }: Unsent): Published {
  const { headers, note } = decodeOutgoing(json);
  const { ordering_key: orderingKey, idempotency_key: mark } = Object(note) as SendNote;
  const properties = propertiesFromNote(note);
  if (typeof orderingKey === 'string') properties.orderingKey = orderingKey;
  const idempotencyKey = isValidName(mark) ? mark as string : id;
  return { id, destination, body: body && Buffer.from(body), headers, properties, idempotencyKey } as Published;
}

export function isMarkedAsEffect({ headers }: Unsent): boolean {
  if (!headers?.includes('idempotency_key')) return false;
  return typeof (Object(decodeOutgoing(headers).note) as SendNote).idempotency_key === 'string';
}
