// Tells act() whether a handler is calling it.
//
// Before Node.js 24, an AsyncLocalStorage slows down every promise of the process. So handlers run
// in one only once the program has made an Inbox. While one that began earlier is running, any
// call may be its.

import { AsyncLocalStorage } from 'node:async_hooks';

export interface RunningHandler {
  consumer: string;
  id: string;
  /** The consumer and id of each act() that has performed its side effect or found it done. */
  acts?: Set<string>;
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

/** Returns the handlers that the caller may belong to. */
export function callingHandlers(): RunningHandler[] {
  const current = context?.getStore();
  // A timer that a handler has set keeps the context after the handler's end.
  return current && inContext.has(current) ? [current] : [...withoutContext];
}
