// Stores what a runner's handler sends in one transaction.

import type { Database } from '../database/database.js';
import { sendQuery } from '../database/statements.js';
import { idempotencyKeyOf } from '../destinations/effect_definitions.js';
import type { Service } from '../hosting/service.js';
import { bytesOf, keyOf, textOfId } from '../messages/values.js';
import type { Body, GivenProperties, Headers, Message } from '../types.js';
import { handlersTry, idsAndTries } from './leases.js';
import { type Unsent, headersToStore } from './outgoing.js';
import { type Sender, idOfSent, trackSending } from './send.js';

interface Parts<Tx> {
  service: Service<Tx>;
  db: Database<Tx>;
}

export interface Sent extends Unsent {
  hasOrderingKey: boolean;
}

/**
 * Returns what a claim has sent, in the order of the calls, without what a savepoint has undone. The
 * inbox lists neither keyed messages nor those of a test's open transaction, but a renewal finds the latter.
 */
export async function stillStored<Tx>(db: Database<Tx>, id: string, sent: Sent[]): Promise<Unsent[]> {
  const listed = await db.rows<Unsent>(db.sql.unsentOfClaim, id, db.consumer);
  const found = listed.length > 0 || sent.length === 0 ? listed
    : await db.rows<{ id: string }>(db.sql.unsentRenew, db.consumer, ...idsAndTries(sent.map(handlersTry)), '0');
  const ids = new Set(found.map((row) => row.id));
  const kept = sent.filter((row) => row.hasOrderingKey || ids.has(row.id));
  if (listed.length > 0 && !kept.some((row) => row.hasOrderingKey)) return listed;
  return [...new Map([...kept, ...listed].map((row) => [row.id, row])).values()];
}

export class HandlerSender<Tx> {
  /** The handler may send through an Inbox too. */
  readonly state: Sender;
  private readonly sent: Sent[] = [];
  private sentToEffect: Map<string, number> | undefined;
  private isOpen = true;

  constructor(private readonly parts: Parts<Tx>, private readonly tx: Tx, private readonly cause: Message) {
    this.state = trackSending(tx, parts.db.sql.prefix);
  }

  readonly send = async (
    destination: string, body: Body, headers?: Headers, properties?: GivenProperties,
  ): Promise<string> => {
    const { db, service: { effects, transactions } } = this.parts;
    const isEffect = effects.has(destination) || properties?.isEffect;
    const idName = textOfId(properties?.idName);
    const idempotencyKey = isEffect ? this.nextKey(destination, idName) : undefined;
    const json = headersToStore(destination, { headers, properties }, idempotencyKey);
    const [key, bytes] = [keyOf(this.cause), body === null ? null : bytesOf(body ?? '')];
    const hasOrderingKey = properties?.orderingKey != null;
    this.state.hasSent ||= !hasOrderingKey;
    // After the handler's end, the connection may be another transaction's. Only the plain way refuses that.
    const adapter = this.isOpen ? transactions.frequent : transactions;
    const values = [key, db.consumer, destination, bytes, json];
    const id = await idOfSent(adapter.query(this.tx, sendQuery(db.sql.prefix), values), this.state);
    this.sent.push({ id, destination, body: bytes, headers: json, key, hasOrderingKey });
    return id;
  };

  report(): { hasSentUnkeyed: boolean; sent: Sent[] } {
    return { hasSentUnkeyed: this.state.hasSent, sent: this.sent };
  }

  close(): void {
    this.isOpen = false;
  }

  /** A named message is counted too, so that naming it changes no other message's key. */
  private nextKey(destination: string, idName: string | undefined): string {
    this.sentToEffect ??= new Map();
    const count = (this.sentToEffect.get(destination) ?? 0) + 1;
    this.sentToEffect.set(destination, count);
    return idempotencyKeyOf(this.parts.db.consumer, keyOf(this.cause), destination, count, idName);
  }
}
