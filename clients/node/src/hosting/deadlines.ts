// Tells the loops whether they may begin work: always if they poll, and otherwise only while a call
// of runDue() has the time for it.

export class Deadlines {
  /** One for each running call, on the clock of performance.now(). */
  private readonly ends: number[];

  constructor(readonly isPolling: boolean) {
    this.ends = isPolling ? [Infinity] : [];
  }

  get isInCall(): boolean {
    return this.ends.length > 0;
  }

  /** It is -Infinity between calls. */
  get latest(): number {
    return Math.max(...this.ends);
  }

  /** Whether work that takes so long would end while a caller keeps the process running. */
  allow(milliseconds: number): boolean {
    return performance.now() + milliseconds < this.latest;
  }

  async until<T>(end: number, job: () => Promise<T>): Promise<T> {
    this.ends.push(end);
    try {
      return await job();
    } finally {
      this.ends.splice(this.ends.indexOf(end), 1);
    }
  }
}
