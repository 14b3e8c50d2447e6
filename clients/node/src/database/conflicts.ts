// Repeats a transaction that has lost to a concurrent one.

import { setTimeout as sleep } from 'node:timers/promises';
import { isConflict } from '../messages/errors.js';

const CONFLICT_RETRIES = 10;

export async function repeatOnConflict<T>(transaction: () => Promise<T>): Promise<T> {
  for (let conflicts = 1; ; conflicts++) {
    try {
      return await transaction();
    } catch (error) {
      if (!isConflict(error) || conflicts > CONFLICT_RETRIES) throw error;
    }
    await sleep(Math.random() * 2 ** conflicts);
  }
}
