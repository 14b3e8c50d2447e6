using System.Diagnostics;

namespace IdemInbox;

// The retry loop or the dispatcher, as RunDueAsync() sees it from another thread.
internal interface ILoop
{
    // The time limit of one piece of its work.
    TimeSpan LongestWork { get; }

    // True from before it asks the Deadlines until all its work is recorded.
    bool IsBusy { get; }

    // A Stopwatch timestamp: when its last take began that found nothing, while nothing was running.
    long DrainedAt { get; }

    // Likewise, when its last take began that found something.
    long TakenAt { get; }

    void Wake();
}

// Implements RunDueAsync(): lets the loops work, and waits until they have nothing left or no time for
// more. The dispatcher is the last of them, because the retry loop's handlers send. Thread-safe.
internal sealed class DueWork(Service service, Startup startup, Maintenance maintenance, params ILoop[] loops)
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromMilliseconds(5);

    private readonly Deadlines deadlines = service.Deadlines;

    public async Task<bool> RunAsync(TimeSpan time, CancellationToken cancellation)
    {
        Validate(time);
        var deadline = new Deadline(time);
        var isDrained = await DoDueWorkAsync(deadline, cancellation);
        await maintenance.RunWithinAsync(deadline, cancellation);
        return isDrained;
    }

    private static async Task WaitWhileAsync(Func<bool> condition, CancellationToken waiting)
    {
        while (condition())
            await Task.Delay(CheckInterval, waiting);
    }

    // A drained loop goes on polling. What it takes then may lead to more work, such as the next
    // message of a key, which another process has left to this one. So that starts over.
    //
    // The loops may also overlook something, or run out of time with nothing left. So the database has
    // the last word, unless it cannot tell.
    private async Task<bool> DoDueWorkAsync(Deadline deadline, CancellationToken cancellation)
    {
        while (true)
        {
            var drained = await RunOnceAsync(deadline, cancellation);
            if (drained.Count < loops.Length)
                return !loops.Any(loop => loop.IsBusy) && await HasDueAsync(deadline, cancellation) == false;
            if (drained.TrueForAll(each => each.Loop.TakenAt < each.DrainedAt)
                && await HasDueAsync(deadline, cancellation) != true)
                return true;
        }
    }

    private async Task<bool?> HasDueAsync(Deadline deadline, CancellationToken cancellation)
    {
        if (deadline.IsReached)
            return null;
        var answer = service.HasDueAsync(withLetters: loops.Length > 1, service.Lifetime.Aborting);
        await WaitWhileAsync(() => !answer.IsCompleted && !deadline.IsReached, cancellation);
        return answer.IsCompleted ? await answer : null;
    }

    // Returns the loops that have found nothing, and when they did.
    private async Task<List<(ILoop Loop, long DrainedAt)>> RunOnceAsync(Deadline deadline, CancellationToken cancellation)
    {
        List<(ILoop, long)> drained = [];
        deadlines.Add(deadline);
        try
        {
            await service.Lifetime.WhileRunningAsync(async waiting =>
            {
                await StartAsync(deadline, waiting);
                drained = await DrainAsync(deadline, waiting);
            }, cancellation, isOutageLimited: false);
            if (drained.Count < loops.Length && service.Health.Outage is { } reason)
                throw OutageLimit.Unavailable(reason);
            return drained;
        }
        finally
        {
            await EndAsync(deadline);
        }
    }

    private void Validate(TimeSpan time)
    {
        if (service.Options.Polling)
            throw new InvalidOperationException("RunDueAsync() needs the option Polling = false.");
        var least = loops.Max(loop => loop.LongestWork) + Deadline.TimeToRecord;
        if (time <= least)
            throw new ArgumentOutOfRangeException(nameof(time),
                $"RunDueAsync() needs more than {least.TotalSeconds} seconds. Give it more, or lower " +
                (loops is [Dispatcher] ? "the option PublishTimeout." : "the options TimeLimit and PublishTimeout."));
    }

    private async Task StartAsync(Deadline deadline, CancellationToken waiting)
    {
        using var givingUp = CancellationTokenSource.CreateLinkedTokenSource(waiting);
        var starting = startup.WaitAsync(givingUp.Token);
        await WaitWhileAsync(() => !starting.IsCompleted && deadline.HasTimeFor(TimeSpan.Zero), CancellationToken.None);
        if (!starting.IsCompleted)
        {
            var reason = service.Health.Outage ?? Health.NoAnswer;
            await givingUp.CancelAsync();
            throw OutageLimit.Unavailable(reason);
        }
        await starting;
    }

    private async Task<List<(ILoop, long)>> DrainAsync(Deadline deadline, CancellationToken waiting)
    {
        List<(ILoop, long)> drained = [];
        loops[^1].Wake();   // it need not wait for the retries to end
        foreach (var loop in loops)
        {
            var began = Stopwatch.GetTimestamp();
            loop.Wake();
            await WaitWhileAsync(() => loop.DrainedAt < began
                && (loop.IsBusy ? !deadline.IsReached : deadline.HasTimeFor(loop.LongestWork)), waiting);
            if (loop.DrainedAt >= began)
                drained.Add((loop, loop.DrainedAt));
        }
        return drained;
    }

    // The host may freeze once the call has returned, so even a cancelled one waits for the running work.
    private async Task EndAsync(Deadline deadline)
    {
        deadlines.Close(deadline);
        await WaitWhileAsync(
            () => loops.Any(loop => loop.IsBusy) && !deadline.IsReached && !deadlines.IsOutlasted(deadline),
            service.Lifetime.Aborting).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        deadlines.Remove(deadline);
        if (deadlines.IsBetweenCalls)
            service.Health.ForgetPolls();
        service.Log.Flush();
    }
}
