// Calls the observe option, whose own faults must not affect the message.

import { LogEvent, type RunnerLog } from '../messages/events.js';
import type { Call, Options, Result } from '../types.js';
import type { Task } from './types.js';

export class Observer {
  constructor(private readonly options: Pick<Options, 'observe'>, private readonly log: RunnerLog) {}

  around(task: Task, job: () => Promise<Result>): Promise<Result> {
    return this.options.observe ? this.observed(task, job) : job();
  }

  private async observed({ message, letter }: Task, job: () => Promise<Result>): Promise<Result> {
    const operation = letter ? 'retry' : 'process';
    const call: Call = { consumer: this.log.consumer, operation, messages: [message], results: [] };
    let running: Promise<Result> | undefined;
    let jobError: unknown;
    const run = () => running ??= job().then(
      (result) => { call.results = [result]; return result; },
      (error: unknown) => { jobError = error; throw error; });
    try {
      await this.options.observe?.(call, async () => { await run(); });
    } catch (error) {
      if (error !== jobError) this.log.write(LogEvent.ObserveFailed, { error });
    }
    return run();
  }
}
