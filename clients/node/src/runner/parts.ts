// Puts together the parts that need to know where the inbox is.

import { Database } from '../database/database.js';
import type { Installation } from '../database/installation.js';
import type { Service } from '../hosting/service.js';
import { CatchUp } from '../order/catch_up.js';
import { Pacing } from '../order/pacing.js';
import { HandlerOutbox } from '../outbox/handler_outbox.js';
import type { Handler } from '../types.js';
import { Claims } from './claims.js';
import { Deliveries } from './deliveries.js';
import { Finders } from './finders.js';
import { LetterStore } from './letter_store.js';
import { Observer } from './observer.js';
import { RetryLoop, type SinglePass } from './retry_loop.js';
import { Slots } from './slots.js';
import { Tries } from './tries.js';
import type { Consumed, RunnerOptions } from './types.js';

/** What decides a message's turn. A runner needs it before it has started. */
export interface Scheduling {
  slots: Slots;
  catchUp: CatchUp;
  pacing: Pacing;
  finders: Finders;
}

export interface Parts<Tx> {
  letters: LetterStore<Tx>;
  outbox: HandlerOutbox<Tx>;
  tries: Tries<Tx>;
  retryLoop: RetryLoop<Tx>;
  deliveries: Deliveries<Tx>;
}

interface Variations {
  scheduling?: Scheduling;
  awaitsStandby?: boolean;
  pass?: SinglePass;
}

export function createScheduling<Tx>(
  service: Service<Tx>, options: Pick<RunnerOptions, 'findId' | 'findKey'> = {},
): Scheduling {
  // No delivery may wait for a retry loop that is not running.
  const loopHasEnded = service.deadlines.isPolling ? service.shutdown.signal : AbortSignal.abort();
  return {
    slots: new Slots(service.slots),
    catchUp: new CatchUp(service.slots === 1, loopHasEnded),
    pacing: new Pacing(loopHasEnded),
    finders: new Finders(options, service.log),
  };
}

export function assemble<Tx>(
  service: Service<Tx>, installation: Installation, handler: Handler<Tx, Consumed>,
  { scheduling = createScheduling(service), awaitsStandby = false, pass }: Variations = {},
): Parts<Tx> {
  const { transactions, consumer, options, log } = service;
  const db = new Database(transactions, consumer, options);
  const letters = new LetterStore(db, transactions, installation, awaitsStandby);
  const outbox = new HandlerOutbox(service);
  const claims = new Claims(db, transactions.limits);
  const tries = new Tries({ service, db, claims, handler, awaitsStandby }, letters, outbox);
  const shared = { service, letters, tries, observer: new Observer(options, log), ...scheduling };
  const retryLoop = new RetryLoop(shared, pass);
  return { letters, outbox, tries, retryLoop, deliveries: new Deliveries(shared, retryLoop, outbox) };
}
