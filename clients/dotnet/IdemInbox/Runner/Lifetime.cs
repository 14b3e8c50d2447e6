using System.Diagnostics.CodeAnalysis;

namespace IdemInbox;

// The two stages of a runner's shutdown, and the ways to keep at a task until then.
[SuppressMessage("Design", "CA1001", Justification = "The tokens outlive the runner.")]
internal sealed class Lifetime(TimeSpan interval, RunnerLog log)
{
    private readonly CancellationTokenSource stopping = new(), aborting = new();

    // Ends all waiting.
    public CancellationToken Stopping => stopping.Token;

    // Ends all work, after the grace period.
    public CancellationToken Aborting => aborting.Token;

    public Task StopAsync() => stopping.CancelAsync();

    public Task AbortAsync() => aborting.CancelAsync();

    // Repeats a step until the database accepts it. Only invalid data, which it never will, is
    // thrown. The first attempt is made in any case, so that a failure is stored during shutdown.
    public async Task<T> PersistAsync<T>(Func<Task<T>> step, CancellationToken waiting)
    {
        while (true)
        {
            try
            {
                return await step();
            }
            catch (Exception error) when (error.Kind() != ErrorKind.Invalid)
            {
                await PauseAsync(error, waiting);
            }
        }
    }

    public Task PauseAsync(Exception? error, CancellationToken waiting)
    {
        if (error != null && !waiting.IsCancellationRequested)
            log.Report(RunnerEvent.WaitingForDatabase, error);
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
