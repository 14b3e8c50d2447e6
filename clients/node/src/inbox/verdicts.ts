// Makes verdicts visible: in the log, and to the observe option.

import type { Database } from './database.js';
import { describe, reasonOf } from '../messages/error_text.js';
import { UsageError, asError, causes, sqlstate, throwIfNoVerdict } from '../messages/errors.js';
import { forgetFailures } from './failure_memory.js';
import { nameOf } from '../messages/values.js';
import type { Call, Message, Position, Result } from '../types.js';

export const NOT_INSTALLED = ['42883', '3F000'];
const FORBIDDEN = '42501';

/** Errors that say that the inbox was not found. The server's hint would mislead. */
export const notInstalled = new WeakSet<Error>();

export function retry(error: unknown): Result {
  throwIfNoVerdict(error);
  return { verdict: 'retry', error: asError(error) };
}

export function claimFailed(thrown: unknown): Result {
  const error = asError(thrown);
  if (NOT_INSTALLED.includes(sqlstate(error))) notInstalled.add(error);
  return retry(error);
}

/** Not enumerable, so that a result compares and serializes the same whatever the handler returns. */
export function withValue(result: Result, value: unknown): Result {
  return Object.defineProperty(result, 'value', { value, writable: true });
}

function remedyFor(error: Error): string | undefined {
  if (notInstalled.has(error)) return 'Install the inbox, or pass its schema.';
  const hint = causes(error).find((each) => typeof each.hint === 'string')?.hint;
  if (hint === undefined && sqlstate(error) === FORBIDDEN && reasonOf(error).includes('idem_')) {
    return 'Call idem_grant() for this role. On Citus, connect to the coordinator.';
  }
  return hint as string | undefined;
}

/** Returns "(reason)" with its remedy, and the stack's frames on further lines. */
export function explain(thrown: unknown): string {
  const error = asError(thrown);
  const hint = remedyFor(error);
  // The stack begins with the message, whose lines could pass for frames.
  const frames = (error.stack ?? '').replace(error.message, '').match(/^ +at .*/gm) ?? [];
  return [`(${reasonOf(error)})${hint ? `. ${describe(hint)}` : ''}`, ...frames].join('\n');
}

export function log<Tx>(db: Database<Tx>, level: 'warn' | 'error', text: string, id?: string): void {
  const message = id === undefined ? '' : `, message '${describe(id.slice(0, 200))}'`;
  db.logger[level](`consumer '${describe(db.consumer)}'${message}: ${text}`);
}

/** Runs a job that returns one result for each message. */
export async function reported<Tx>(
  db: Database<Tx>, operation: Call['operation'], messages: (Message | Position)[],
  job: () => Promise<Result[]>,
): Promise<Result[]> {
  const call: Call = { consumer: db.consumer, operation, messages, results: [] };
  async function run(): Promise<Result[]> {
    const results = await job();
    call.results = [...results];
    for (const [i, message] of messages.entries()) {
      const { verdict, outcome = '', error } = results[i] as Result;
      if (verdict !== 'retry') forgetFailures(db, message);
      if (verdict === 'ack' && !error) continue;
      log(db, verdict === 'retry' ? 'warn' : 'error',
        `${verdict} ${error ? explain(error) : `(${outcome})`}`, nameOf(message));
    }
    return results;
  }
  if (!db.options.observe) return run();

  const once: { running?: Promise<Result[]> } = {};
  await db.options.observe(call, async () => { await (once.running ??= run()); });
  if (!once.running) throw new UsageError('observe must await run()');
  return once.running;
}
