// Stores the messages that handlers send.

import type { Database } from '../database/database.js';
import { sendQuery } from '../database/statements.js';
import { bytesOf, keyOf } from '../messages/values.js';
import type { Body, Message, Position } from '../types.js';

export interface Sender {
  /** The inbox's schema as the claim found it, before the handler could change the search path. */
  prefix: string;
  hasSent: boolean;
}

const senders = new WeakMap<object, Sender>();

/** Call it before a handler gets the transaction. */
export function trackSending(tx: unknown, prefix: string): Sender {
  const sender = { prefix, hasSent: false };
  senders.set(Object(tx) as object, sender);
  return sender;
}

export async function send<Tx>(
  db: Database<Tx>, tx: Tx, cause: Message | Position, destination: string, body: Body,
  headersJson: string | null,
): Promise<string> {
  const sender = senders.get(tx as object);
  if (sender) sender.hasSent = true;
  const prefix = db.sql.prefix || (sender?.prefix ?? '');
  // An older idem_send() would abort the transaction.
  const keepsNull = body === null && await db.value(tx, db.sql.exists, `${prefix}idem_unsent_take`);
  if (body === null && !keepsNull) {
    db.unavailable('A null body', 'the inbox is older', 'it is sent empty');
  }
  return String(await db.value(tx, sendQuery(prefix), keyOf(cause), db.consumer,
    destination, keepsNull ? null : bytesOf(body ?? ''), headersJson));
}
