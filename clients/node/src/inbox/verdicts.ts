// Makes verdicts visible: in the log, and to the observe option.

import { UsageError, asError, throwIfNoVerdict } from '../messages/errors.js';
import { explain, log } from '../messages/log_text.js';
import { nameOf } from '../messages/values.js';
import type { Call, Message, Position, Result } from '../types.js';
import { forgetFailures } from './failure_memory.js';
import type { InboxDatabase } from './inbox_database.js';

export function retry(error: unknown): Result {
  throwIfNoVerdict(error);
  return { verdict: 'retry', error: asError(error) };
}

/** Runs a job that returns one result for each message. */
export async function reported<Tx>(
  db: InboxDatabase<Tx>, operation: Call['operation'], messages: (Message | Position)[],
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
