/** Hands out a fixed number of permits, in the order of asking. */
export class Semaphore {
  private readonly waiters = new Map<object, () => void>();

  constructor(private free: number) {}

  /** Returns a promise only if the owner has to wait. */
  acquire(owner: object): Promise<void> | undefined {
    if (this.free === 0) return new Promise((resolve) => this.waiters.set(owner, resolve));
    this.free--;
    return undefined;
  }

  /** Gives up the owner's permit, or its wait for one. */
  release(owner: object): void {
    if (this.waiters.delete(owner)) return;
    const [first] = this.waiters;
    if (!first) {
      this.free++;
      return;
    }
    const [next, wake] = first;
    this.waiters.delete(next);
    wake();
  }
}
