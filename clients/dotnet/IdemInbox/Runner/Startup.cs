using Npgsql;

namespace IdemInbox;

// Starts a runner or a relay once, whoever asks first. Thread-safe.
internal sealed class Startup(Runtime runtime, Func<Task> start)
{
    private readonly Lazy<Task> started = new(() =>
    {
        // The loops must not inherit the first caller's trace.
        using (ExecutionContext.SuppressFlow())
            return Task.Run(() => RunAsync(runtime.Health, start));
    });

    private volatile bool isInBackground;

    public Task WaitAsync(CancellationToken waiting) => started.Value.WaitAsync(waiting);

    // For a webhook, whose server is already taking requests during a start in the background.
    public async Task WaitUnlessAwayAsync(CancellationToken waiting)
    {
        if (isInBackground && !started.Value.IsCompleted)
        {
            await Task.WhenAny(started.Value, runtime.Health.FirstOutage).WaitAsync(waiting);
            if (!runtime.Inbox.IsKnown && !started.Value.IsCompleted)
                throw new NpgsqlException($"Consumer '{runtime.Name}' is waiting for the database.");
        }
        await WaitAsync(waiting);
    }

    public async Task StartAsync(CancellationToken cancellation)
    {
        await runtime.Lifetime.WhileRunningAsync(WaitAsync, cancellation);
        runtime.Log.ReportOnce(RunnerEvent.Started);
    }

    public void StartInBackground()
    {
        isInBackground = true;
        _ = StartOrLogAsync();
    }

    public async Task StartWithHostAsync(CancellationToken cancellation)
    {
        if (runtime.Options.StartInBackground)
        {
            StartInBackground();
            return;
        }
        var starting = StartAsync(cancellation);
        if (await Task.WhenAny(starting, runtime.Health.FirstOutage) != starting)
            runtime.Log.ReportOnce(RunnerEvent.HostWaits);
        try
        {
            await starting;
        }
        catch (OperationCanceledException)
        {
            // A signal while the database is away is an ordinary shutdown.
        }
    }

    private static async Task RunAsync(RunnerHealth health, Func<Task> start)
    {
        try
        {
            await start();
            health.NoteStarted();
        }
        catch (Exception error) when (error is not OperationCanceledException)
        {
            health.NoteStopped(error.Message);
            throw;
        }
    }

    private async Task StartOrLogAsync()
    {
        try
        {
            await StartAsync(CancellationToken.None);
        }
        catch (Exception error)
        {
            if (error is not RunnerStoppingException)
                runtime.Log.Report(RunnerEvent.Refused, error);
        }
    }
}
