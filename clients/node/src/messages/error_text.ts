// Turns an error into the text that is stored and logged.

import { asError, causes } from './errors.js';

export function reasonOf(thrown: unknown): string {
  const error = asError(thrown);
  // A query builder's error may only quote the statement.
  const cause = causes(error).slice(1).findLast((each) => each instanceof Error);
  return describe((cause ? `${String(cause)}; ` : '') + String(error));
}

/** In ASCII, because the error may quote the very bytes that PostgreSQL rejected. */
export function describe(text: string): string {
  return text.slice(0, 2000).replace(/[^ -~]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
