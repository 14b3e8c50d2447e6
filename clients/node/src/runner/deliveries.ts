// Decides when a source's message runs, and whether it is stored first.

import { notesOf, withNotes } from '../messages/headers.js';
import { keyOf } from '../messages/values.js';
import { UNKEYED } from '../order/catch_up.js';
import type { HandlerOutbox } from '../outbox/handler_outbox.js';
import type { Result } from '../types.js';
import { type Fate, resultOf } from './letter_store.js';
import type { RetryLoop, RetryParts } from './retry_loop.js';
import type { Task } from './types.js';

export class Deliveries<Tx> {
  constructor(
    private readonly parts: RetryParts<Tx>, private readonly retryLoop: RetryLoop<Tx>,
    private readonly outbox: HandlerOutbox<Tx>,
  ) {}

  async handleFresh(task: Task, leaveLane?: () => void): Promise<Result> {
    const { catchUp, pacing, letters, observer } = this.parts;
    this.admit(task);
    const { key } = task;
    const lane = catchUp.laneOf(key);
    if (lane !== null) await catchUp.wait(lane);
    if (key !== null) await pacing.wait(key, (ids) => letters.countClosed(key, ids));
    return this.inSlot(task, () => {
      // Nothing can overtake the holder of the only slot, and redeliveries can be stored meanwhile.
      if (lane === UNKEYED) leaveLane?.();
      return observer.around(task, () => this.run(task));
    });
  }

  /** It may have killed the process, and only the retry loop counts tries before making them. */
  handleRedelivered(task: Task): Promise<Result> {
    const { service, letters, slots, observer, catchUp } = this.parts;
    this.admit(task);
    const store = (receive: () => Promise<Fate | 'refused'>, run: () => Promise<Result>) =>
      observer.around(task, async () => {
        const fate = await service.throughOutages(receive, { giveUpAt: task.giveUpAt });
        if (fate === 'refused') return run();
        if (fate === 'processed') return this.outbox.publish(task.message, resultOf(fate));
        catchUp.redeliveryStored(task.key);
        this.retryLoop.wake();
        return resultOf(fate);
      });
    const run = () => this.run(task);
    if (slots.size > 1) return this.inSlot(task, () => store(() => letters.receive(task), run));
    // The empty key tells the next process to try this letter before its fresh deliveries.
    const headers = withNotes(task.headers, { ...notesOf(task.headers), key: task.key ?? UNKEYED });
    return store(() => letters.receiveWithoutSlot({ ...task, headers }), () => this.inSlot(task, run));
  }

  receive(task: Task): Promise<Result> {
    const { letters, observer } = this.parts;
    return observer.around(task, async () => {
      const fate = await letters.receiveWithoutSlot(task);
      if (fate === 'refused') return this.inSlot(task, () => this.run(task));
      if (fate === 'scheduled') this.retryLoop.wake();
      return resultOf(fate);
    });
  }

  private admit({ giveUpAt }: Task): void {
    this.parts.service.shutdown.throwIfBegun();
    const refusal = this.parts.service.refusalAfter(giveUpAt); // it may have waited in its lane
    if (refusal) throw refusal;
  }

  private async run(task: Task): Promise<Result> {
    const { tries, pacing } = this.parts;
    const result = await tries.run(task);
    if (task.key === null) return result;
    if (result.outcome === 'received') {
      pacing.noteJoined(task.key, keyOf(task.message));
      // The letter that it was stored behind may have been closed meanwhile.
      this.retryLoop.wake();
    } else if (result.outcome === 'claimed' || result.error) {
      pacing.noteNoLine(task.key);
    }
    return result;
  }

  private inSlot({ giveUpAt }: Task, job: () => Promise<Result>): Promise<Result> {
    this.parts.service.shutdown.throwIfBegun();
    return this.parts.slots.forDelivery(job, giveUpAt);
  }
}
