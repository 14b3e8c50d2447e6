// Stores the messages that handlers send.

import { NO_CLAIM } from '../database/commit_check.js';
import type { Database } from '../database/database.js';
import { sendQuery } from '../database/statements.js';
import { sqlstate } from '../messages/errors.js';
import { bytesOf, keyOf } from '../messages/values.js';
import type { Body, Message, Position } from '../types.js';

export interface Sender {
  /** The inbox's schema as the claim found it, before the handler could change the search path. */
  prefix: string;
  hasSent: boolean;
  /** Whether a send has found the claim gone. The handler may hide that error. */
  hasLostClaim: boolean;
}

const senders = new WeakMap<object, Sender>();

/** Call it before a handler gets the transaction. */
export function trackSending(tx: unknown, prefix: string): Sender {
  const sender = { prefix, hasSent: false, hasLostClaim: false };
  senders.set(Object(tx) as object, sender);
  return sender;
}

/** Takes the running sendQuery(). */
export async function idOfSent(sending: Promise<{ rows: readonly unknown[] }>, sender?: Sender): Promise<string> {
  try {
    return ((await sending).rows[0] as { value: string }).value;
  } catch (error) {
    if (sender && sqlstate(error) === NO_CLAIM) sender.hasLostClaim = true;
    throw error;
  }
}

export async function send<Tx>(
  db: Database<Tx>, tx: Tx, cause: Message | Position, destination: string, body: Body,
  headersJson: string | null,
): Promise<string> {
  const sender = senders.get(tx as object);
  if (sender) sender.hasSent = true;
  const prefix = db.sql.prefix || (sender?.prefix ?? '');
  const bytes = body === null ? null : bytesOf(body ?? '');
  return idOfSent(db.query(tx, sendQuery(prefix), keyOf(cause), db.consumer, destination, bytes, headersJson), sender);
}
