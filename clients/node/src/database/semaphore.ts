/** Hands out a fixed number of permits, in the order of asking. */
export class Semaphore {
  private readonly waiters = new Set<() => void>();

  constructor(private free: number) {}

  /** Calls back once there is a permit, which may be at once. */
  acquire(onAcquired: () => void): void {
    if (this.free === 0) {
      this.waiters.add(onAcquired);
      return;
    }
    this.free--;
    onAcquired();
  }

  /** Gives up the permit that was asked for with this callback, or the wait for it. */
  release(onAcquired: () => void): void {
    if (this.waiters.delete(onAcquired)) return;
    const [next] = this.waiters;
    if (!next) {
      this.free++;
      return;
    }
    this.waiters.delete(next);
    next();
  }
}
