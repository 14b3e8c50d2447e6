// Interprets what a program's own publish function returns and throws.

import { InvalidMessage, causes } from '../messages/errors.js';
import { requireNothing } from '../messages/returned.js';

export async function confirmation(returned: unknown): Promise<void> {
  requireNothing(await returned);
}

/** Whether the publisher says that trying again cannot help. */
export function isInvalid(error: Error): boolean {
  return causes(error).some((each) => each instanceof InvalidMessage);
}
