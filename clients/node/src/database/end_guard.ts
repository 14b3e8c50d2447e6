// Refuses a handler's queries once the server has reported the end of its transaction. They would
// commit without the claim, and each retry would commit them again. No SQL is parsed, so a string
// that both ends the transaction and goes on is beyond this guard.

import type { PoolClient } from 'pg';
import { ENDED, TransactionEnded } from '../messages/errors.js';

export class EndGuard {
  /** Whether the handler has made a query after the end. One that was queued by then cannot be refused. */
  hasGoneOn = false;
  private restore: (() => void) | undefined;

  constructor(private readonly client: PoolClient) {}

  get hasSeenEnd(): boolean {
    return this.restore !== undefined;
  }

  /** Call it whenever the server says that there is no transaction. Until then, the client stays untouched. */
  noteEnd({ hasQuery }: { hasQuery: boolean }): void {
    this.hasGoneOn ||= hasQuery || this.hasSeenEnd; // the handler may have bound query() earlier
    if (this.hasSeenEnd) return;
    const { client } = this;
    const own = Object.getOwnPropertyDescriptor(client, 'query');
    this.restore = () => own ? Object.defineProperty(client, 'query', own) : Reflect.deleteProperty(client, 'query');
    client.query = () => {
      this.hasGoneOn = true;
      throw new TransactionEnded(`${ENDED}, so its query was refused; use a savepoint`);
    };
  }

  lift(): void {
    this.restore?.();
  }
}
