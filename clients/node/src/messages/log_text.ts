// The lines of the log, with remedies for errors.

import type { Logger } from '../types.js';
import { describe, reasonOf } from './error_text.js';
import { asError, causes, sqlstate } from './errors.js';

const FORBIDDEN = '42501';

function remedyFor(error: Error): string | undefined {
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

export function log(
  { consumer, logger }: { consumer: string; logger: Logger }, level: keyof Logger, text: string,
  id?: string,
): void {
  const message = id === undefined ? '' : `, message '${describe(id.slice(0, 200))}'`;
  logger[level]?.(`consumer '${describe(consumer)}'${message}: ${text}`);
}

/** For a library that does not work as its adapter expects. An adapter has no logger. */
export function warnOfLibrary(text: string): void {
  process.emitWarning(`idem-inbox: ${text}`, { code: 'IDEM_INBOX_UNGUARDED' });
}
