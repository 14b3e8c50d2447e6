// Stops consumers on SIGTERM and SIGINT, and then sees to it that the process ends.

const SIGNALS = ['SIGTERM', 'SIGINT'];
/** How long the program has to clean up after its last consumer has stopped. */
const EXIT_AFTER_MS = 2000;

let running = 0;

/** Runs a job that ends once its signal is aborted. */
export async function untilSignalled(job: (signal: AbortSignal) => Promise<void>): Promise<void> {
  const controller = new AbortController();
  const abort = () => { controller.abort(); };
  for (const name of SIGNALS) process.on(name, abort);
  running++;
  try {
    await job(controller.signal);
  } finally {
    running--;
    // After a signal the listeners stay, so that a repeated one cannot kill the process.
    if (!controller.signal.aborted) for (const name of SIGNALS) process.off(name, abort);
    // A handler that was cut off may have left a timer or a socket, which would keep it alive.
    else if (running === 0) setTimeout(() => process.exit(), EXIT_AFTER_MS).unref();
  }
}
