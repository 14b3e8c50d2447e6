// runDue(): lets the loops of a runner or relay work until nothing is due, or the time is up.
//
// It interrupts nothing. With a time limit of 5 s, a publish timeout of 10 s and 25 s in all, tries
// begin for 7 s, publishes and effects begin for 12 s, and the last 3 s are for recording results.

import { isDuration } from '../database/database.js';
import { DatabaseUnavailable, UsageError } from '../messages/errors.js';
import { settlesWithin } from '../timers.js';
import type { Maintenance } from './maintenance.js';
import type { Polls } from './polls.js';
import type { Service } from './service.js';

const RECORDING_MS = 3000;
/** So that the call has returned by its end, although timers are late. */
const RETURNING_MS = 100;
const CHECK_EVERY_MS = 10;
const NO_ANSWER = 'it has not answered';

export interface Loop {
  readonly polls: Polls;
  /** The longest that a piece of its work may take. */
  readonly needsMs: number;
  /** Whether it is polling, working, or has results to record. */
  readonly isBusy: boolean;
  /** When its last handler ended, which may have sent something. */
  readonly handledAt?: number;
  wake(): void;
}

export interface Work<Tx> {
  loops: Loop[];
  /** Whether any of them could take something. It is undefined if the database cannot tell. */
  hasDue: () => Promise<boolean | undefined>;
  maintenance: Maintenance<Tx>;
}

/** The options that bound a piece of work, with their values. Those that do not apply are 0. */
type WorkLimits = Partial<Record<'timeLimitMs' | 'publishTimeoutMs', number>>;

function checkTime(withinMs: number, limits: WorkLimits): void {
  const applying = Object.entries(limits).filter(([, milliseconds]) => milliseconds > 0);
  const leastMs = applying.reduce((sum, [, milliseconds]) => sum + milliseconds, RECORDING_MS);
  if (withinMs > leastMs && isDuration(withinMs)) return;
  throw new UsageError(`runDue() needs a finite time of more than ${String(leastMs)} ms. ` +
    `Give it more, or lower ${applying.map(([name]) => name).join(' and ')}.`);
}

/** Returns whether all loops have found nothing more to take. No work may last beyond workEnd. */
async function drain<Tx>({ deadlines, shutdown }: Service<Tx>, loops: Loop[], workEnd: number): Promise<boolean> {
  const began = performance.now();
  let wokenFor = began;
  for (const loop of loops) loop.wake();
  while (timeLeft(workEnd) > 0) {
    await shutdown.pause(CHECK_EVERY_MS);
    const since = Math.max(...loops.map(({ handledAt = began }) => handledAt), began);
    const undrained = loops.filter(({ polls }) => polls.drainedAt < since);
    const hasTime = undrained.some(({ needsMs }) => performance.now() + needsMs < workEnd);
    if (loops.some(({ isBusy }) => isBusy)) {
      // A call with a later end waits for that work.
      if (undrained.length > 0 && !hasTime && deadlines.latest > workEnd) return false;
    } else if (!hasTime) {
      return undrained.length === 0;
    } else if (since > wokenFor) {
      wokenFor = since;
      for (const loop of undrained) loop.wake();
    }
  }
  return false;
}

function outageOf<Tx>({ deadlines, health }: Service<Tx>, loops: Loop[]): string | undefined {
  const failure = health.outage ?? loops.find(({ polls }) => polls.failure)?.polls.failure;
  // A poll that is running may also be that of another call.
  const isSilent = !deadlines.isInCall && loops.some(({ polls }) => polls.isRunning);
  return failure ?? (isSilent ? NO_ANSWER : undefined);
}

function timeLeft(workEnd: number): number {
  return workEnd + RECORDING_MS - RETURNING_MS - performance.now();
}

async function hasDueBy<Tx>({ hasDue }: Work<Tx>, workEnd: number): Promise<boolean | undefined> {
  const leftMs = timeLeft(workEnd);
  if (leftMs <= 0) return undefined;
  const answer = hasDue();
  return await settlesWithin(leftMs, answer) ? answer : undefined;
}

/**
 * The loops may overlook something, or run out of time with nothing left. So the database has the last
 * word, unless it cannot tell.
 */
async function doDueWork<Tx>(service: Service<Tx>, work: Work<Tx>, workEnd: number): Promise<boolean> {
  const { loops } = work;
  for (;;) {
    const isDrained = await service.deadlines.until(workEnd, () => drain(service, loops, workEnd));
    for (const loop of loops) loop.wake(); // which ends its timer
    if (!isDrained) break;
    if (!await hasDueBy(work, workEnd)) return true;
  }
  const outage = outageOf(service, loops);
  if (outage !== undefined) throw new DatabaseUnavailable(outage);
  return !loops.some(({ isBusy }) => isBusy) && await hasDueBy(work, workEnd) === false;
}

/** start() connects unless that has been done, and tries no longer than it is told. */
export async function runDue<Tx>(
  service: Service<Tx>, withinMs: number, limits: WorkLimits, start: (giveUpAt: number) => Promise<Work<Tx>>,
): Promise<boolean> {
  const workEnd = performance.now() + withinMs - RECORDING_MS;
  if (service.deadlines.isPolling) throw new UsageError('runDue() needs the option polling: false');
  checkTime(withinMs, limits);
  const starting = start(workEnd);
  if (!await settlesWithin(withinMs - RETURNING_MS, starting)) {
    throw new DatabaseUnavailable(service.health.outage ?? NO_ANSWER);
  }
  const work = await starting;
  const isDrained = await doDueWork(service, work, workEnd);
  await settlesWithin(Math.max(0, timeLeft(workEnd)), work.maintenance.runUntil(workEnd, withinMs - RECORDING_MS));
  return isDrained;
}
