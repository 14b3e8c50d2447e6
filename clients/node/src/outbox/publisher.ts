// Interprets what a program's own publish function returns and throws.

import { InvalidMessage, UsageError, causes } from '../messages/errors.js';
import { throwIfFailure } from '../messages/returned_failure.js';

const UNCONFIRMED = "publish returned a boolean without waiting for the broker; return a promise of the broker's " +
  'confirmation. With amqplib, use a confirm channel and the callback of publish().';

/**
 * A boolean that is there before any I/O could happen is that of a socket's write(), not a
 * confirmation. Some libraries do resolve to a boolean once the broker has answered.
 */
export async function confirmation(returned: unknown): Promise<void> {
  const pending = new Promise((resolve) => { process.nextTick(resolve); }); // after all microtasks
  if (typeof await Promise.race([returned, pending]) === 'boolean') throw new UsageError(UNCONFIRMED);
  throwIfFailure(await returned);
}

/** Whether the publisher says that trying again cannot help. */
export function isInvalid(error: Error): boolean {
  return causes(error).some((each) => each instanceof InvalidMessage);
}
