// Tells act() whether a runner's handler is calling it.
//
// Before Node.js 24, an AsyncLocalStorage slows down every promise of the process. So handlers run
// in one only once the program has made an Inbox. Those that began earlier are recognized by their
// consumer and id.

import { AsyncLocalStorage } from 'node:async_hooks';
import type { RunnerLog } from '../messages/events.js';

export interface RunningHandler {
  /** Also has the consumer's name. */
  log: RunnerLog;
  id: string;
}

let context: AsyncLocalStorage<RunningHandler> | undefined;
const inContext = new Set<RunningHandler>();
const withoutContext = new Set<RunningHandler>();

export function trackHandlers(): void {
  context ??= new AsyncLocalStorage();
}

export async function runAsHandler<T>(handler: RunningHandler, job: () => Promise<T>): Promise<T> {
  const running = context ? inContext : withoutContext;
  running.add(handler);
  try {
    return await (context ? context.run(handler, job) : job());
  } finally {
    running.delete(handler);
  }
}

/** Takes the consumer and id that act() was called for. */
export function callingHandler(consumer: string, id: string): RunningHandler | undefined {
  const current = context?.getStore();
  // A timer that a handler has set keeps the context after the handler's end.
  if (current && inContext.has(current)) return current;
  return [...withoutContext].find((each) => each.log.consumer === consumer && each.id === id);
}
