// Stops consumers on SIGTERM and SIGINT, and then sees to it that the process ends.

const SIGNALS = ['SIGTERM', 'SIGINT'] as const;
/** How long the program has to clean up after its last consumer has stopped. */
const EXIT_AFTER_MS = 2000;

const ownListeners = new WeakSet<object>();
let running = 0;
/** Whether the program has handled the signal too, as a web server does to finish its requests. */
let isProgramStopping = false;
let graceEndsAt = 0;

/** Each runner and relay calls this when it begins to stop, including the program's own. */
export function postponeExit(milliseconds: number): void {
  if (isProgramStopping) graceEndsAt = Math.max(graceEndsAt, performance.now() + milliseconds);
}

function exitAfterGrace(): void {
  const timer = setTimeout(() => {
    if (performance.now() < graceEndsAt) timer.refresh();
    else process.exit();
  }, EXIT_AFTER_MS).unref();
}

/** Runs a job that ends once its signal is aborted. */
export async function untilSignalled(job: (signal: AbortSignal) => Promise<void>): Promise<void> {
  const controller = new AbortController();
  function abort(name: NodeJS.Signals): void {
    isProgramStopping ||= process.listeners(name).some((listener) => !ownListeners.has(listener));
    controller.abort();
  }
  ownListeners.add(abort);
  // It goes first, because a listener from once() is gone when it has run.
  for (const name of SIGNALS) process.prependListener(name, abort);
  running++;
  try {
    await job(controller.signal);
  } finally {
    running--;
    // After a signal the listeners stay, so that a repeated one cannot kill the process.
    if (!controller.signal.aborted) for (const name of SIGNALS) process.off(name, abort);
    // A handler that was cut off may have left a timer or a socket, which would keep it alive.
    else if (running === 0) exitAfterGrace();
  }
}
