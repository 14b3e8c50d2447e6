using System.Diagnostics;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.ExceptionServices;
using Npgsql;

namespace IdemInbox;

// The two stages of a runner's shutdown, and the ways to keep at a task until then.
[SuppressMessage("Design", "CA1001", Justification = "The tokens outlive the runner.")]
internal sealed class Lifetime(InboxRunnerOptions options, RunnerLog log, Health health)
{
    private readonly CancellationTokenSource stopping = new(), aborting = new();
    private readonly Stopwatch sinceStop = new();
    private readonly OutageLimit outageLimit = new();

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

    // Runs a public call. The work's token also ends its waiting at shutdown, and without polling, if
    // the database is still away after the time limit.
    public async Task WhileRunningAsync(
        Func<CancellationToken, Task> work, CancellationToken cancellation, bool isOutageLimited = true)
    {
        using var waiting = CancellationTokenSource.CreateLinkedTokenSource(Stopping, cancellation);
        var began = Stopwatch.GetTimestamp();
        try
        {
            waiting.Token.ThrowIfCancellationRequested();
            await (isOutageLimited
                ? LimitOutageAsync(work, () => Stopwatch.GetElapsedTime(began) >= options.TimeLimit, waiting.Token)
                : work(waiting.Token));
        }
        catch (OperationCanceledException) when (Stopping.IsCancellationRequested)
        {
            throw new RunnerStoppingException();
        }
    }

    // Without polling, throws an NpgsqlException if the database is away once the work is overdue.
    public Task LimitOutageAsync(Func<CancellationToken, Task> work, Func<bool> isOverdue, CancellationToken waiting) =>
        options.Polling ? work(waiting) : outageLimit.RunAsync(work, isOverdue, waiting);

    // Repeats a step until the database accepts it. Only what it never will accept is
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
                catch (Exception error) when (error is not OldInboxException && error.Kind() != ErrorKind.Invalid)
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
        if (error != null && options.Host == ServiceHost.OwnCall)
            ExceptionDispatchInfo.Throw(error);
        // A lock on one message is no outage.
        var isOutage = error is not (null or PostgresException { SqlState: PostgresErrorCodes.LockNotAvailable });
        if (error != null && !waiting.IsCancellationRequested)
        {
            if (isOutage)
                health.CallFailed(caller, error);
            log.Report(RunnerEvent.WaitingForDatabase, error);
        }
        if (isOutage && error is not OperationCanceledException)
            outageLimit.NoteOutage(error!);
        return Task.Delay(options.Interval, waiting);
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
            await (pause?.Invoke() ?? Task.Delay(options.Interval, Stopping))
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }
}
