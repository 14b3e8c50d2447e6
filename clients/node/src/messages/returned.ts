// An effect or a publisher succeeds only by returning nothing.

import { InvalidMessage } from './errors.js';

/** It parks the message, but unlike its base class, it does not say that nothing happened. */
export class ValueReturned extends InvalidMessage {
  override name = 'ValueReturned';
}

/** Many clients return their failures. The value is not shown, because it may be private. */
export function requireNothing(value: unknown, remedy = ''): void {
  if (value === undefined || value === null) return;
  throw new ValueReturned('the call returned a value, so its outcome is unknown; ' +
    `check the provider's answer, throw if it failed, and return nothing${remedy}`);
}
