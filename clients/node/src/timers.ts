// Timers around asynchronous work.

/** Runs a job, which must not throw, at intervals until the work ends. */
export async function repeating<T>(
  milliseconds: number, job: () => Promise<unknown>, work: () => Promise<T>,
): Promise<T> {
  let running: Promise<unknown> | undefined;
  const timer = setInterval(() => {
    running ??= job().finally(() => { running = undefined; });
  }, milliseconds);
  try {
    return await work();
  } finally {
    clearInterval(timer);
    await running;
  }
}

/** Stops waiting after that time. The work goes on. */
export async function within<T>(milliseconds: number, what: string, work: Promise<T>): Promise<T> {
  let timer;
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => {
      reject(new Error(`${what} took more than ${String(milliseconds)} ms`));
    }, milliseconds);
  });
  try {
    return await Promise.race([work, timeout]);
  } finally {
    clearTimeout(timer);
  }
}
