// Some libraries return their failures instead of throwing them, as fetch() does for a status of 503.

import { inspect } from 'node:util';

function failureIn(value: unknown): Error | undefined {
  if (value instanceof Error) return value;
  if (typeof value !== 'object' || !value) return undefined;
  const { status, statusCode, status_code: snakeCased, error } = value as Record<string, unknown>;
  const code = [status, statusCode, snakeCased].find((each): each is number => typeof each === 'number' && each >= 400);
  if (code) return Object.assign(new Error(`the call returned the status ${String(code)}`), { status: code });
  if (!error || typeof error === 'function' || (Array.isArray(error) && error.length === 0)) return undefined;
  const text = error instanceof Error || typeof error === 'string' ? String(error) : inspect(error);
  return new Error(`the call returned an error: ${text}`);
}

/** Returns what an effect or a publish function has returned, and throws it if it is a failure. */
export function throwIfFailure<T>(value: T): T {
  const failure = failureIn(value);
  if (failure) throw failure;
  return value;
}
