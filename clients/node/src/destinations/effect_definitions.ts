// The option effects, and the keys by which each effect is recognized.

import { createHash } from 'node:crypto';
import { isDuration } from '../database/database.js';
import { UsageError, requireFunction } from '../messages/errors.js';
import { SharedLimit } from './shared_limit.js';
import type { Effect } from './types.js';

export const DEFAULT_LEASE_MS = 60_000;
const MAX_WINDOW_MS = 1e12;
const DEFAULT_CONCURRENCY = 32;
/** By default, RabbitMQ allows a connection 2047 channels. */
const MAX_CONCURRENCY = 2000;

export interface Definition {
  effect: Effect;
  limit: SharedLimit | undefined;
}

const limits = new WeakMap<Effect, SharedLimit>();

export function checkConcurrency(name: string, value: number | undefined): void {
  if (value == null || (Number.isInteger(value) && value >= 1 && value <= MAX_CONCURRENCY)) return;
  throw new UsageError(`${name} must be an integer from 1 to ${String(MAX_CONCURRENCY)}`);
}

function limitOf(effect: Effect): SharedLimit | undefined {
  const { concurrency, perSecond } = effect;
  if (concurrency == null && perSecond == null) return undefined;
  checkConcurrency('concurrency', concurrency);
  if (perSecond != null && !(Number.isFinite(perSecond) && perSecond > 0)) {
    throw new UsageError('perSecond must be positive and finite');
  }
  const limit = limits.get(effect) ?? new SharedLimit(concurrency ?? DEFAULT_CONCURRENCY, perSecond);
  limits.set(effect, limit);
  return limit;
}

export function effectsOf(effects: Record<string, Effect | Effect['perform']> | undefined): Map<string, Definition> {
  const checked = new Map<string, Definition>();
  for (const [name, given] of Object.entries(effects ?? {})) {
    const effect: Effect = typeof given === 'function' ? { perform: given } : given;
    const { perform, wasDone, leaseMs = DEFAULT_LEASE_MS, idempotencyWindowMs: windowMs } = Object(effect) as Effect;
    requireFunction(`the effect '${name}', or its member perform,`, perform);
    if (wasDone !== undefined) requireFunction('wasDone', wasDone);
    if (!(Number.isFinite(leaseMs) && leaseMs > 0 && isDuration(leaseMs))) {
      throw new UsageError('leaseMs must be positive and finite');
    }
    if (windowMs != null && !(Number.isFinite(windowMs) && windowMs > 2 * leaseMs && windowMs < MAX_WINDOW_MS)) {
      throw new UsageError('idempotencyWindowMs must be finite and exceed twice leaseMs');
    }
    checked.set(name, { effect, limit: limitOf(effect) });
  }
  return checked;
}

/**
 * The key of a handler's nth message to an effect, or of its message with that name. It is the same
 * in every language, and also when the incoming message is processed again, so it must never change.
 */
export function idempotencyKeyOf(consumer: string, id: string, destination: string, n: number, name?: string): string {
  // The extra NUL keeps the name "2" apart from the second message.
  const place = name === undefined ? n : `\0${name}`;
  const digest = createHash('sha256').update([consumer, id, destination, place].join('\0')).digest('hex');
  return digest.slice(0, 32).replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}
