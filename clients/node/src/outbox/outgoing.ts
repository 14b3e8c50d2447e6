// Converts an outgoing message to its stored form and back.

import { decodeOutgoing, encodeOutgoing } from '../messages/headers.js';
import { hiddenMembers } from '../messages/hidden_members.js';
import { checkOutgoing, propertiesFromNote, propertiesToNote } from '../messages/properties.js';
import type { Outgoing, Published, SendOptions } from '../types.js';

export interface Unsent {
  id: string;
  destination: string;
  body: Uint8Array | null;
  headers: string | null;
  /** Of the incoming message. */
  key: string;
  stream?: string | null;
}

const addMembers = hiddenMembers<Omit<Published, keyof Outgoing>>('properties', 'idempotencyKey');

/** Returns the JSON for idem_send(). */
export function headersToStore(
  destination: string, { headers, properties }: SendOptions, idempotencyKey?: string,
): string | null {
  if (properties) checkOutgoing(properties, destination);
  const note = propertiesToNote(properties);
  return encodeOutgoing(headers, idempotencyKey ? { ...note, idempotency_key: idempotencyKey } : note);
}

export function outgoingOf({ id, destination, body, headers: json }: Unsent): Published {
  const { headers, note } = decodeOutgoing(json);
  const key: unknown = Reflect.get(Object(note), 'idempotency_key');
  return addMembers({ id, destination, body: body && Buffer.from(body), headers } as Outgoing, {
    properties: propertiesFromNote(note),
    idempotencyKey: typeof key === 'string' && key !== '' ? key : id,
  });
}
