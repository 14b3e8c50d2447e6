// The option effects, and the keys by which each effect is recognized.

import { createHash } from 'node:crypto';
import { isDuration } from '../database/database.js';
import type { Effect, RelayOptions } from '../hosting/types.js';
import { UsageError, requireFunction } from '../messages/errors.js';

export const DEFAULT_LEASE_MS = 60_000;

export function effectsOf({ effects }: RelayOptions): Map<string, Effect> {
  const checked = new Map<string, Effect>();
  for (const [name, given] of Object.entries(effects ?? {})) {
    const effect: Effect = typeof given === 'function' ? { perform: given } : given;
    const { perform, wasDone, leaseMs = DEFAULT_LEASE_MS } = Object(effect) as Effect;
    requireFunction(`the effect '${name}', or its member perform,`, perform);
    if (wasDone !== undefined) requireFunction('wasDone', wasDone);
    if (!(Number.isFinite(leaseMs) && leaseMs > 0 && isDuration(leaseMs))) {
      throw new UsageError('leaseMs must be positive and finite');
    }
    checked.set(name, effect);
  }
  return checked;
}

/**
 * The key of a handler's nth message to an effect. It is the same in every language, and also when
 * the incoming message is processed again after a failover.
 */
export function idempotencyKeyOf(consumer: string, id: string, destination: string, n: number): string {
  const digest = createHash('sha256').update([consumer, id, destination, n].join('\0')).digest('hex');
  return digest.slice(0, 32).replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}
