// Lets the brokers' functions recognize a runner or relay that does not poll. A member would not do,
// because a subclass may have one of that name.

import { UsageError } from '../messages/errors.js';

const notPolling = new WeakSet<object>();

export function markAsNotPolling(owner: object): void {
  notPolling.add(owner);
}

/** Nobody would call runDue(), so stored messages would never be tried. */
export function requirePolling(owner: object): void {
  if (!notPolling.has(owner)) return;
  throw new UsageError('consume() and relay() keep running, so they need the option polling: true; ' +
    'without polling, set the option publish and call runDue()');
}
