// Notices two handlers in this process that share a consumer, and so run each other's retries.

import type { Installation } from '../database/installation.js';
import { LogEvent } from './events.js';
import type { Runtime } from './runtime.js';

const running = new Set<{ consumer: string; handler: unknown }>();

export function checkForRivals<Tx>(runtime: Runtime<Tx>, inbox: Installation, handler: unknown): void {
  const consumer = [inbox.database, inbox.schema, runtime.consumer].join('\0');
  if ([...running].some((other) => other.consumer === consumer && other.handler !== handler)) {
    runtime.log.write(LogEvent.RivalHandlers);
  }
  const entry = { consumer, handler };
  running.add(entry);
  runtime.shutdown.signal.addEventListener('abort', () => { running.delete(entry); });
}
