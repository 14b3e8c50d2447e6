// Refuses two handlers in this process that share a consumer, and so each other's retries.

import type { Installation } from '../database/installation.js';
import { describe } from '../messages/error_text.js';
import { UsageError } from '../messages/errors.js';
import type { Service } from './service.js';

/** For each consumer of each inbox: its handler's code, and how many of its runners are running. */
const running = new Map<string, { code: string; runners: number }>();

/** The closures of one function are one handler. A bound function has no source text, but keeps its name. */
function codeOf(handler: CallableFunction): string {
  return handler.name.startsWith('bound ') ? handler.name : String(handler);
}

/** Holds the consumer for this handler until the runner is stopped. */
export function occupyConsumer<Tx>(
  { consumer, shutdown }: Service<Tx>, inbox: Installation, handler: CallableFunction,
): void {
  shutdown.throwIfBegun();
  const address = [inbox.database, inbox.schema, consumer].join('\0');
  const holder = running.get(address) ?? { code: codeOf(handler), runners: 0 };
  if (holder.code !== codeOf(handler)) {
    throw new UsageError(`the consumer '${describe(consumer)}' already has another handler in this process, and they ` +
      "would run each other's retries; give each handler its own consumer, or stop the earlier runner first");
  }
  holder.runners++;
  running.set(address, holder);
  shutdown.signal.addEventListener('abort', () => { if (--holder.runners === 0) running.delete(address); });
}
