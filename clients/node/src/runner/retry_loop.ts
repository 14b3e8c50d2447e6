// The retry loop: takes as many due letters as it has slots for, and gives each one try.

import { Polls } from '../hosting/polls.js';
import type { Loop } from '../hosting/run_due.js';
import type { Service } from '../hosting/service.js';
import { describe } from '../messages/error_text.js';
import { RunnerStopped } from '../messages/errors.js';
import { LogEvent } from '../messages/events.js';
import { notesOf } from '../messages/headers.js';
import { isValidName, textOfId } from '../messages/values.js';
import { unsampled } from '../messages/tracing.js';
import type { CatchUp } from '../order/catch_up.js';
import type { Pacing } from '../order/pacing.js';
import { Alarm, settlesWithin } from '../timers.js';
import type { Result } from '../types.js';
import type { Finders } from './finders.js';
import type { LetterStore, Taken } from './letter_store.js';
import type { Observer } from './observer.js';
import type { Slots } from './slots.js';
import type { Tries } from './tries.js';

const POLL_MS = 1000;
/** How long a take may keep its slots from the deliveries. Its connection may have gone silent. */
const SLOW_TAKE_MS = 5000;
// A letter whose process died may kill the next one too. So a new runner first gives the broker's
// redeliveries this long to be stored; each crash before that costs them one of their deliveries.
const HEAD_START_MS = 3000;
/** After so many tries in a row that never ended, the inbox parks a letter as it is taken again. */
const MAX_UNREPORTED_TRIES = 4;

/** Ends the loop once nothing is due, and has it wait for no outage. The service must have one slot. */
export interface SinglePass {
  /** How many letters it may take. */
  limit: number;
  leaseMs: number;
  onLetter?: ((id: string) => void) | undefined;
}

export interface RetryParts<Tx> {
  service: Service<Tx>;
  letters: LetterStore<Tx>;
  tries: Tries<Tx>;
  slots: Slots;
  observer: Observer;
  catchUp: CatchUp;
  pacing: Pacing;
  finders: Finders;
}

/** Any other substitute may stand for work that has been committed, and must never run. */
function wasParkedWithoutId({ id, headers }: Taken): boolean {
  return id.startsWith('substitute:') && notesOf(headers).ownId !== undefined;
}

export class RetryLoop<Tx> implements Loop {
  readonly polls = new Polls();
  handledAt = -Infinity;
  /** How many letters the handler has processed. */
  processed = 0;
  private leftToTake: number;
  /** The letters that have been taken, and whose tries have not ended. */
  private taken = 0;
  private readonly alarm = new Alarm();
  /** Suspects run one at a time, so that the one that kills the process is soon found alone. */
  private isSuspectRunning = false;
  private headStartEnds = 0;

  constructor(private readonly parts: RetryParts<Tx>, private readonly pass?: SinglePass) {
    this.leftToTake = pass?.limit ?? Infinity;
  }

  get needsMs(): number {
    return this.parts.service.longestTryMs;
  }

  get isBusy(): boolean {
    return this.polls.isRunning || this.taken > 0;
  }

  /** Has the loop look again at once, even if it is looking right now. */
  wake(): void {
    this.alarm.ring();
  }

  async run(): Promise<void> {
    const { service: { deadlines, shutdown }, slots } = this.parts;
    if (deadlines.isPolling && !this.pass) this.headStartEnds = performance.now() + HEAD_START_MS;
    shutdown.signal.addEventListener('abort', () => { this.wake(); });
    while (!shutdown.signal.aborted) {
      if (await this.startDueLetters() > 0) continue;
      if (this.pass) break;
      await this.alarm.wait(deadlines.allow(this.needsMs) ? POLL_MS : Infinity);
    }
    slots.pauseRetries(0);
  }

  /** Returns how many there were. */
  private async startDueLetters(): Promise<number> {
    const { slots, service: { deadlines } } = this.parts;
    let reserved = await slots.forRetries();
    const taking = deadlines.inStartContext(() => this.take(reserved));
    if (!await settlesWithin(SLOW_TAKE_MS, taking)) {
      slots.pauseRetries(reserved);
      reserved = 0;
    }
    const letters = await taking;
    for (const letter of letters) {
      if (reserved === 0) reserved = await slots.forRetries();
      reserved--;
      const running = deadlines.inStartContext(() => this.start(letter));
      // These join their keys' lines only now, so they go one at a time.
      if (wasParkedWithoutId(letter)) await running;
    }
    if (reserved > 0) slots.pauseRetries(reserved);
    return letters.length;
  }

  private async take(howMany: number): Promise<Taken[]> {
    const { letters, catchUp, service: { deadlines, shutdown, health } } = this.parts;
    if (shutdown.signal.aborted || this.leftToTake === 0) return [];
    if (!deadlines.allow(this.needsMs)) return [];
    const [askedAt, wasIdle] = [performance.now(), this.taken === 0];
    const mayRisk = !this.isSuspectRunning && performance.now() >= this.headStartEnds;
    catchUp.takeBegins();
    const poll = this.polls.watch(unsampled(
      () => letters.take(howMany, mayRisk ? 1 : 0, { leaseMs: this.pass?.leaseMs, isFrequent: !wasIdle })));
    const taken = await (this.pass ? poll : health.watchPoll(poll));
    if (!taken) return [];
    this.leftToTake -= taken.length;
    this.taken += taken.length;
    if (wasIdle && taken.length === 0) this.polls.drainedAt = askedAt;
    for (const letter of taken) catchUp.letterBegins(letter);
    if (taken.length < howMany) catchUp.takeWasShort();
    return taken;
  }

  /** Never rejects. */
  private async start(letter: Taken): Promise<void> {
    const { slots, catchUp, pacing, service: { deadlines } } = this.parts;
    const { id, reported } = letter;
    if (!reported) this.isSuspectRunning = true;
    const { key } = notesOf(letter.headers);
    const endTry = key === null ? undefined : pacing.beginTry(key, id);
    this.pass?.onLetter?.(id);
    const result = await this.tryLetter(letter, this.pass ? -Infinity : deadlines.latest);
    const hasSucceeded = result?.verdict === 'ack';
    if (result?.outcome === 'claimed') this.processed++;
    endTry?.(hasSucceeded);
    catchUp.letterEnded(letter, hasSucceeded);
    slots.releaseRetries(1);
    if (!reported) this.isSuspectRunning = false;
    this.taken--;
    this.handledAt = performance.now();
    // The next letter of its key, or the next suspect, can be taken now, or runDue() can return.
    if (hasSucceeded || !reported || !deadlines.isPolling) this.wake();
  }

  /** Never rejects. The verdict is ack if the letter is now closed. */
  private async tryLetter(letter: Taken, giveUpAt: number): Promise<Result | undefined> {
    const { shutdown, log } = this.parts.service;
    const { id } = letter;
    if (!letter.reported) {
      // Before the try and without counting, because the process may not survive it.
      log.writeAlways(LogEvent.SuspectedOfCrash, id);
      if (letter.last || letter.failures >= MAX_UNREPORTED_TRIES) log.writeAlways(LogEvent.MayBeParked, id);
    }
    try {
      return await shutdown.track(
        () => wasParkedWithoutId(letter) ? this.storeUnderRealId(letter) : this.retry(letter, giveUpAt));
    } catch (error) {
      // The letter is due again when its lease ends.
      if (!(error instanceof RunnerStopped)) log.write(LogEvent.RetryFailed, { id, error });
      return undefined;
    }
  }

  private async retry(letter: Taken, giveUpAt: number): Promise<Result | undefined> {
    const { letters, tries, observer, service } = this.parts;
    const task = letters.open(letter);
    if (!task) {
      await letters.parkAgain(letter);
      service.log.write(LogEvent.ParkedIncomplete, { id: letter.id, detail: `(${describe(letter.reason ?? '')})` });
      return undefined;
    }
    task.giveUpAt = giveUpAt;
    try {
      return await observer.around(task, () => tries.run(task));
    } catch (error) {
      if (!(error instanceof RunnerStopped)) throw error;
      // Otherwise it would wait for its lease to end, and be suspected of a crash.
      await letters.postpone(letter.id, 0);
      return undefined;
    }
  }

  /** After a crash, storing it again is harmless. */
  private async storeUnderRealId(substitute: Taken): Promise<Result | undefined> {
    const { letters, finders, tries, service } = this.parts;
    const { id, body, headers } = substitute;
    const found = body && finders.identify(Buffer.from(body), headers);
    const task = isValidName(textOfId(found?.message.id)) ? found : null;
    if (task?.defect) {
      await tries.run(task);
    } else if (!task || await service.throughOutages(() => letters.receive(task)) === 'refused') {
      await letters.parkAgain(substitute);
      if (found?.defect) service.log.write(LogEvent.Parked, { id, error: found.defect });
      else service.log.write(LogEvent.ParkedWithoutId, { id });
      return undefined;
    }
    await letters.settle(id);
    return { verdict: 'ack' };
  }
}
