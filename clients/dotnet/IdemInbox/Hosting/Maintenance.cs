using System.Diagnostics;
using Npgsql;

namespace IdemInbox;

// The option Maintain: about once a minute, calls idem_maintain() until it has nothing to do. A failed step is
// only logged, since claims and publishing may still work. Thread-safe.
//
// A relay has no slots. In a runner, each step waits for a slot again, so that deliveries get their turn.
internal sealed class Maintenance(Service service, Slots? slots)
{
    private static readonly TimeSpan Interval = TimeSpan.FromMinutes(1);

    private readonly Lock gate = new();
    private Task steps = Task.CompletedTask;
    private long? finishedAt;

    public Task WhenIdleAsync()
    {
        lock (gate)
            return steps;
    }

    // The loop of a runner or relay that polls.
    public async Task RunAsync()
    {
        if (service.Options is not { Maintain: true, Polling: true })
            return;
        var stopping = service.Lifetime.Stopping;
        while (!stopping.IsCancellationRequested)
        {
            await BeginSteps(() => true, stopping);
            await Task.Delay(Interval, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    // For RunDueAsync(). If its time ends between two steps, the next call goes on.
    public async Task RunWithinAsync(Deadline deadline, CancellationToken cancellation)
    {
        if (!service.Options.Maintain)
            return;
        var limit = service.Options.TimeLimit;
        if (!deadline.BeganWithTimeFor(limit))    // which a relay's due work does not need
            service.Log.ReportOnce(RunnerEvent.NoTimeToMaintain);

        using var waiting = CancellationTokenSource.CreateLinkedTokenSource(service.Lifetime.Stopping, cancellation);
        Task running;
        lock (gate)
        {
            if (!steps.IsCompleted || (finishedAt is { } last && Stopwatch.GetElapsedTime(last) < Interval))
                return;
            running = BeginSteps(() => deadline.LeavesTimeFor(limit), waiting.Token);
        }
        await running.EndsWithinAsync(deadline.UntilReached, CancellationToken.None);
        await waiting.CancelAsync();
        cancellation.ThrowIfCancellationRequested();
    }

    private static bool IsDenied(Exception error) =>
        error.Find<PostgresException>() is { SqlState: PostgresErrorCodes.InsufficientPrivilege } refusal
        && refusal.MessageText.Contains("idem_maintain", StringComparison.Ordinal);

    private Task BeginSteps(Func<bool> hasTime, CancellationToken waiting)
    {
        lock (gate)
            return steps = Task.Run(() => TakeStepsAsync(hasTime, waiting), CancellationToken.None);
    }

    private async Task TakeStepsAsync(Func<bool> hasTime, CancellationToken waiting)
    {
        using var unsampled = InboxTrace.StartPoll();
        try
        {
            while (hasTime() && !waiting.IsCancellationRequested)
            {
                await (slots?.AcquireForDeliveryAsync(waiting) ?? Task.CompletedTask);
                try
                {
                    // The wait for a slot may have taken the time.
                    if (hasTime() && !await TakeStepAsync())
                    {
                        finishedAt = Stopwatch.GetTimestamp();
                        return;
                    }
                }
                finally
                {
                    slots?.ReleaseDelivery();
                }
            }
        }
        catch (OperationCanceledException) when (waiting.IsCancellationRequested)
        {
            // The remaining steps stay due.
        }
    }

    // Returns whether another step is due.
    private async Task<bool> TakeStepAsync()
    {
        var aborting = service.Lifetime.Aborting;
        try
        {
            return await service.Transactions.CommitBatchAsync(
                batch => batch.Add($"SELECT {Sql.Prefix(service.Inbox.Schema)}idem_maintain()"),
                async (results, token) => await results.ReadValueAsync(token) is not ("nothing" or "waiting"),
                aborting);
        }
        catch (Exception error)
        {
            if (IsDenied(error))
                service.Log.ReportOnce(RunnerEvent.MaintenanceDenied);
            else if (!aborting.IsCancellationRequested)
                service.Log.Report(RunnerEvent.MaintenanceFailed, error);
            return false;
        }
    }
}
