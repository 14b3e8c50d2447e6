// Repeats a transaction that has lost to a concurrent one.
//
// An ORM reports the same optimistic conflict whether a row has changed or is gone. A handler that
// expected version 3 of a changed row reads it again, and then expects version 4. If it expects
// version 3 once more, the row is gone or the version comes from the message, and no repeat helps.
// The exception is a row that has yet to reach that version, which only TypeORM's error shows.

import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { causes, sqlstate } from '../messages/errors.js';

const SERIALIZATION_OR_DEADLOCK = ['40001', '40P01'];
const MAX_REPEATS = 10;

/** The name is Sequelize's, TypeORM's and MikroORM's. */
function isOptimistic({ name }: Record<string, unknown>): boolean {
  return typeof name === 'string' && name.includes('OptimisticLock') &&
    name !== 'OptimisticLockCanNotBeUsedError';
}

/** The row and version that were expected, if the error tells. */
function expectationOf({ name, message, modelName, where }: Record<string, unknown>): unknown {
  if (name === 'OptimisticLockVersionMismatchError') return message; // TypeORM
  return Object.keys(where ?? {}).length > 0 ? [modelName, where] : undefined; // Sequelize
}

/** Another slot may be about to commit the version that the handler expects. */
function isEarly({ message }: Record<string, unknown>): boolean {
  const [, expected, actual] = /version (\d+) was expected, but is actually (\d+)/.exec(String(message)) ?? [];
  return Number(expected) > Number(actual);
}

/** The conflicts of one piece of work. */
export class Conflicts {
  private lastExpectation: unknown;

  async repeat<T>(transaction: () => Promise<T>): Promise<T> {
    for (let conflicts = 1; ; conflicts++) {
      try {
        return await transaction();
      } catch (error) {
        if (!this.isWorthRepeating(error) || conflicts > MAX_REPEATS) throw error;
      }
      await sleep(Math.random() * 2 ** conflicts);
    }
  }

  private isWorthRepeating(error: unknown): boolean {
    if (SERIALIZATION_OR_DEADLOCK.includes(sqlstate(error))) return true;
    const conflict = causes(error).find(isOptimistic);
    if (!conflict) return false;
    if (isEarly(conflict)) return true;
    const previous = this.lastExpectation;
    this.lastExpectation = expectationOf(conflict);
    return previous === undefined || !isDeepStrictEqual(previous, this.lastExpectation);
  }
}
