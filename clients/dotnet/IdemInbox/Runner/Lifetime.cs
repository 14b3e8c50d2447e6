using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using Npgsql;

namespace IdemInbox;

// The two stages of a runner's shutdown, and the ways to keep at a task until then.
[SuppressMessage("Design", "CA1001", Justification = "The tokens outlive the runner.")]
internal sealed class Lifetime(TimeSpan interval, RunnerLog log, Health health)
{
    private readonly CancellationTokenSource stopping = new(), aborting = new();
    private readonly Stopwatch sinceStop = new();

    // Ends all waiting.
    public CancellationToken Stopping => stopping.Token;

    // Ends all work, after the grace period.
    public CancellationToken Aborting => aborting.Token;

    public TimeSpan SinceStop => sinceStop.Elapsed;

    public Task StopAsync()
    {
        sinceStop.Start();
        health.NoteStopped();
        return stopping.CancelAsync();
    }

    public Task AbortAsync() => aborting.CancelAsync();

    // Runs a public call. The work's token also ends its waiting at shutdown.
    public async Task WhileRunningAsync(Func<CancellationToken, Task> work, CancellationToken cancellation)
    {
        using var waiting = CancellationTokenSource.CreateLinkedTokenSource(Stopping, cancellation);
        try
        {
            waiting.Token.ThrowIfCancellationRequested();
            await work(waiting.Token);
        }
        catch (OperationCanceledException) when (Stopping.IsCancellationRequested)
        {
            throw new RunnerStoppingException();
        }
    }

    // Repeats a step until the database accepts it. Only invalid data, which it never will, is
    // thrown. The first attempt is made in any case, so that a failure is stored during shutdown.
    public async Task<T> PersistAsync<T>(Func<Task<T>> step, CancellationToken waiting)
    {
        try
        {
            while (true)
            {
                try
                {
                    var result = await step();
                    health.CallSucceeded(step);
                    return result;
                }
                catch (Exception error) when (error.Kind() != ErrorKind.Invalid)
                {
                    await PauseAsync(step, error, waiting);
                }
            }
        }
        finally
        {
            health.Forget(step);
        }
    }

    // The status shows the error until the caller has succeeded or is forgotten.
    public Task PauseAsync(object caller, Exception? error, CancellationToken waiting)
    {
        if (error != null && !waiting.IsCancellationRequested)
        {
            // A lock on one message is no outage.
            if (error is not PostgresException { SqlState: PostgresErrorCodes.LockNotAvailable })
                health.CallFailed(caller, error);
            log.Report(RunnerEvent.WaitingForDatabase, error);
        }
        return Task.Delay(interval, waiting);
    }

    // A background loop. The pause is the interval by default, and may end by being cancelled.
    public async Task RepeatAsync(RunnerEvent failure, Func<Task> run, Func<Task>? pause = null)
    {
        while (!Stopping.IsCancellationRequested)
        {
            try
            {
                await run();
            }
            catch (Exception error)
            {
                if (!Stopping.IsCancellationRequested)
                    log.Report(failure, error);
            }
            await (pause?.Invoke() ?? Task.Delay(interval, Stopping))
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }
}
