// Turns an error into the text that is stored and logged.

import { TransactionEnded, asError, causes } from './errors.js';

const LONGEST = 2000;
const KEPT_END = 500;

function textOf(error: Error): string {
  const text = String(error);
  // Zod's toString() leaves out the name, by which the inbox recognizes escaped text.
  return text === error.message ? `${error.name}: ${text}` : text;
}

/** Keeps the end, because Knex puts the database's error after the whole statement. */
function shorten(text: string): string {
  if (text.length <= LONGEST) return text;
  const end = ` ... ${text.slice(-KEPT_END)}`;
  return text.slice(0, LONGEST - end.length) + end;
}

export function reasonOf(thrown: unknown): string {
  const error = asError(thrown);
  // The handler's own error may wrap another one.
  if (error instanceof TransactionEnded && error.cause) return shorten(`${reasonOf(error.cause)}; ${textOf(error)}`);
  // A query builder's error may only quote the statement.
  const cause = causes(error).slice(1).findLast((each) => each instanceof Error);
  return describe(shorten((cause ? `${textOf(cause)}; ` : '') + textOf(error)));
}

/** One line of ASCII, which any database and any log accepts. The inbox's views decode it. */
export function describe(text: string): string {
  return text.slice(0, LONGEST).replace(/[^ -~]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
