// Publishes the messages that an Inbox's handlers have stored.

import type { Database } from '../database/database.js';
import { describe, reasonOf } from '../messages/error_text.js';
import { InvalidMessage, UsageError, asError, causes } from '../messages/errors.js';
import { log } from '../messages/log_text.js';
import { isPosition, keyOf } from '../messages/values.js';
import { within } from '../timers.js';
import type { Message, Position } from '../types.js';
import { type Unsent, isMarkedAsEffect, outgoingOf } from './outgoing.js';

const MAX_REMEMBERED = 1000;
const MAX_WARNINGS = 100;
const UNCONFIRMED = "publish returned a boolean without waiting for the broker; return a promise of the broker's " +
  'confirmation. With amqplib, use a confirm channel and the callback of publish().';

export interface Failure {
  /** Of the incoming message. */
  key: string;
  error: Error;
  parked: boolean;
}

/** The incoming messages with a failed publish in this process, as "consumer NUL key". */
export const failedRecently = new Set<string>();
/** As "consumer NUL effect". It is the process's, since an Inbox may last for one call. */
const warnedOf = new Set<string>();

function warnOfEffect<Tx>(db: Database<Tx>, effect: string): void {
  const name = `${db.consumer}\0${effect}`;
  if (warnedOf.has(name) || warnedOf.size >= MAX_WARNINGS) return;
  warnedOf.add(name);
  log(db, 'warn', `publishes a message that is marked for the effect '${describe(effect)}', so no runner will ` +
    'perform it; unless the publisher performs it, leave the outbox to a runner or relay that has the effect');
}

/**
 * A boolean that is there before any I/O could happen is that of a socket's write(), not a
 * confirmation. Some libraries do resolve to a boolean once the broker has answered.
 */
export async function confirmation(returned: unknown): Promise<void> {
  const pending = new Promise((resolve) => { process.nextTick(resolve); }); // after all microtasks
  if (typeof await Promise.race([returned, pending]) === 'boolean') throw new UsageError(UNCONFIRMED);
  await returned;
}

/** Whether the publisher says that trying again cannot help. */
export function isInvalid(error: Error): boolean {
  return causes(error).some((each) => each instanceof InvalidMessage);
}

/** The messages of one line must leave in order. */
export function lineOf({ key, stream }: Unsent): string {
  return stream == null ? `claim ${key}` : `stream ${stream}`;
}

/** Publishes rows in order. A failure holds back the later ones of its claim or stream. */
export class Round<Tx> {
  readonly failures: Failure[] = [];
  /** Confirmed, but not yet deleted. */
  readonly confirmed: string[] = [];
  published = 0;

  /** With a timeout, a publish takes at most that long, and none starts later than that. */
  constructor(private readonly db: Database<Tx>, private readonly timeoutMs?: number) {}

  async publish(rows: Unsent[], { record = true } = {}): Promise<void> {
    const deadline = performance.now() + (this.timeoutMs ?? Infinity);
    const blocked = new Set<string>();
    for (const row of rows) {
      const line = lineOf(row);
      if (blocked.has(line)) continue;
      if (performance.now() > deadline) break;
      try {
        await this.publishOne(row);
        this.confirmed.push(row.id);
        this.published++;
      } catch (thrown) {
        blocked.add(line);
        const error = asError(thrown);
        const parked = record && await this.record(row, error);
        if (error instanceof UsageError) throw error;
        this.failures.push({ key: row.key, error, parked });
      }
    }
  }

  async deleteConfirmed(): Promise<void> {
    const ids = [...this.confirmed];
    if (ids.length > 0) await this.db.rows(this.db.sql.sent, ids);
    this.confirmed.splice(0, ids.length);
  }

  private async publishOne(row: Unsent): Promise<void> {
    const { publish } = this.db.options;
    if (isMarkedAsEffect(row)) warnOfEffect(this.db, row.destination);
    const confirmed = confirmation(publish?.(outgoingOf(row)));
    await (this.timeoutMs ? within(this.timeoutMs, 'publish', confirmed) : confirmed);
  }

  /** Returns whether the message is now parked. */
  private async record({ id, key }: Unsent, error: Error): Promise<boolean> {
    const { db } = this;
    const mayRetry = !isInvalid(error);
    if (mayRetry) failedRecently.add(`${db.consumer}\0${key}`);
    if (failedRecently.size > MAX_REMEMBERED) failedRecently.delete(failedRecently.keys().next().value as string);
    const recorded = await db.ifAvailable('idem_unsent_fail()', 'failed publishes are not recorded or parked',
      () => db.rows(db.sql.unsentFail, id, reasonOf(error), mayRetry));
    return !mayRetry && recorded !== undefined;
  }
}

export function readUnsent<Tx>(db: Database<Tx>, keys: string[]): Promise<Unsent[]> {
  return db.rows<Unsent>(db.sql.unsentReady, keys, db.consumer);
}

/** Publishes what the messages of one claim have left. Returns the failures by incoming message. */
export async function resend<Tx>(
  db: Database<Tx>, messages: (Message | Position)[], duplicates: (Message | Position)[],
): Promise<Map<string, Failure>> {
  const last = messages.at(-1);
  if (!last) return new Map();
  const keys = [...new Set(messages.map(keyOf))];
  const stream = isPosition(last) ? last.stream : null;
  // A position brings along the earlier ones' messages, except those that 1.2 stored.
  const needed = stream === null ? keys : [...new Set([...duplicates, last].map(keyOf))];
  const round = new Round(db);
  try {
    for (let isPartial = true; isPartial && round.failures.length === 0;) {
      const rows = await readUnsent(db, needed);
      await round.publish(rows.map((row) => ({ ...row, stream }))).finally(() => round.deleteConfirmed());
      isPartial = stream !== null && rows.length > 0 && rows.at(-1)?.key !== keyOf(last);
    }
  } catch (error) {
    return new Map(keys.map((key) => [key, { key, error: asError(error), parked: false }]));
  }
  const [failure] = round.failures;
  if (stream === null || !failure) return new Map(round.failures.map((each) => [each.key, each]));
  // It may belong to an earlier position, and it holds back the later ones.
  const from = Math.max(0, keys.indexOf(failure.key));
  return new Map(keys.slice(from, failure.parked ? from + 1 : undefined).map((key) => [key, failure]));
}
