using System.Diagnostics;
using System.Threading.Channels;

namespace IdemInbox;

// Takes the stored messages that are due, and tries each in a slot.
internal sealed class RetryLoop(
    Service service, PendingMessages messages, Storing storing, Slots slots, Tries tries,
    CatchUp catchUp, Pacing pacing, Dispatcher dispatcher) : ILoop
{
    // After so many tries in a row that never ended, the inbox parks a letter as it is taken again.
    private const int MostUnreportedTries = 4;

    private static readonly TimeSpan TimeToPostpone = TimeSpan.FromSeconds(2);

    // A letter whose process died may kill the next one too. So a new runner first gives the
    // broker's redeliveries this long to be stored; each crash before that costs them a delivery.
    // Without polling, there is no broker.
    private static readonly TimeSpan HeadStart = TimeSpan.FromSeconds(3);
    private readonly Stopwatch sinceStart = new();

    private readonly Lifetime lifetime = service.Lifetime;

    // Holds at most one wake-up call for the retry loop.
    private readonly Channel<bool> alarm = Channel.CreateBounded<bool>(1);

    // Whether a letter is running whose previous try killed its process. Such letters run one at a
    // time, so that the culprit does not take the same neighbors with it again.
    private volatile bool isSuspectRunning;

    private volatile bool isTaking;
    private int running, processed;
    private long drainedAt, takenAt;

    // A try includes what its handler sends.
    public TimeSpan LongestWork => service.Options.TimeLimit + dispatcher.LongestWork;

    public bool IsBusy => isTaking || Volatile.Read(ref running) > 0;

    public long DrainedAt => Volatile.Read(ref drainedAt);

    public long TakenAt => Volatile.Read(ref takenAt);

    public void Wake() => alarm.Writer.TryWrite(true);

    public Task RunAsync()
    {
        sinceStart.Start();
        return lifetime.RepeatAsync(RunnerEvent.TakeFailed, DrainAsync, SleepUntilWokenAsync);
    }

    // For an own loop: tries up to so many letters, and returns how many were processed. It takes one at a
    // time, so that a letter that is slow or kills the process costs no other letter a try.
    public async Task<int> RunInTurnAsync(int limit)
    {
        for (var taken = 0; taken < limit; taken++)
        {
            if (await storing.Letters.TakeAsync(1, service.Options.Lease, maxUnreported: 1, lifetime.Aborting) is not [var letter])
                break;
            await TryAsync(letter);
        }
        return processed;
    }

    private async Task DrainAsync()
    {
        while (await TakeAndStartAsync() > 0)
        {
        }
    }

    private async Task SleepUntilWokenAsync()
    {
        using var poll = CancellationTokenSource.CreateLinkedTokenSource(lifetime.Stopping);
        if (!service.Deadlines.IsBetweenCalls)
            poll.CancelAfter(service.Options.Interval);
        await alarm.Reader.ReadAsync(poll.Token);
    }

    // Takes as many letters as there are slots for, so that each starts at once, within its lease.
    private async Task<int> TakeAndStartAsync()
    {
        var granted = await slots.AcquireForRetriesAsync(lifetime.Stopping);
        List<Letter> taken = [];
        isTaking = true;
        try
        {
            if (service.Deadlines.Allow(LongestWork))
                taken = await TakeAsync(granted);
        }
        finally
        {
            Interlocked.Add(ref running, taken.Count);
            isTaking = false;
            slots.EndTake(unused: granted - taken.Count);
        }
        if (taken.Exists(letter => !letter.WasReported))
            isSuspectRunning = true;
        foreach (var letter in taken.Where(letter => !letter.AwaitsId))
            _ = RetryAsync(letter);
        // One after another, so that they are stored under their real ids in their original order.
        foreach (var letter in taken.Where(letter => letter.AwaitsId))
            await RetryAsync(letter);
        return taken.Count;
    }

    private async Task<List<Letter>> TakeAsync(int count)
    {
        var (began, wasIdle) = (Stopwatch.GetTimestamp(), Volatile.Read(ref running) == 0);
        var mayRisk = !isSuspectRunning && (sinceStart.Elapsed >= HeadStart || !service.Options.Polling);
        catchUp.BeginTake();
        var taken = await service.Health.WatchPollAsync(this, () => storing.Letters.TakeAsync(
            count, service.Options.Lease, maxUnreported: mayRisk ? 1 : 0, lifetime.Aborting));
        catchUp.EndTake(taken, isShort: taken.Count < count);
        if (taken.Count > 0)
            Volatile.Write(ref takenAt, began);
        else if (wasIdle)
            Volatile.Write(ref drainedAt, began);
        return taken;
    }

    private async Task<bool> SettleAsync(Letter letter, CancellationToken waiting)
    {
        if (letter.AwaitsId)
            return await storing.MoveToRealIdAsync(letter, waiting);
        if (!letter.CanBeTried)
        {
            await storing.ParkAgainAsync(letter, RunnerEvent.ParkedIncomplete, Letter.Incomplete());
            return false;
        }
        var pending = messages.Of(letter);
        if (service.Topics.RefusalOf(letter.Message) is { } refusal)
            return !await storing.FailAsync(pending, refusal, waiting);
        var end = await tries.RunAsync(pending, waiting);
        if (pending is { Outcome: Outcome.Claimed, Error: null })
            Interlocked.Increment(ref processed);
        if (end is TryEnd.OutOfOrder or TryEnd.OutOfTime)
            await storing.Letters.PostponeAsync(letter.Message.Id,
                end == TryEnd.OutOfOrder ? service.Options.Interval : TimeSpan.Zero, lifetime.Aborting);
        return end == TryEnd.Processed;
    }

    // Before the try and without counting, because the process may not survive it.
    private void LogSuspect(Letter letter)
    {
        service.Log.ReportUncounted(RunnerEvent.SuspectedOfCrash, letter.Message.Id);
        if (letter.IsLast || letter.TryNumber > MostUnreportedTries)
            service.Log.ReportUncounted(RunnerEvent.MayBeParked, letter.Message.Id);
    }

    // Returns whether the letter is closed.
    private async Task<bool> TryAsync(Letter letter)
    {
        var isClosed = false;
        try
        {
            if (!letter.WasReported)
                LogSuspect(letter);
            await lifetime.LimitOutageAsync(async waiting => isClosed = await SettleAsync(letter, waiting),
                isOverdue: () => !service.Deadlines.Allow(TimeSpan.Zero), lifetime.Stopping);
        }
        catch (OperationCanceledException) when (lifetime.Stopping.IsCancellationRequested)
        {
            // Otherwise the letter would wait for its lease, and count as a crash.
            using var timeout = new CancellationTokenSource(TimeToPostpone);
            await storing.Letters.PostponeAsync(letter.Message.Id, TimeSpan.Zero, timeout.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        return isClosed;
    }

    private async Task RetryAsync(Letter letter)
    {
        var (id, succeeded) = (letter.Message.Id, false);
        var endTry = letter.Message.Key is { } key ? pacing.BeginTry(key, id) : null;
        try
        {
            succeeded = await TryAsync(letter);
        }
        catch (Exception error)
        {
            service.Log.Report(RunnerEvent.LeftToLease, error, id);
        }
        finally
        {
            endTry?.Invoke(succeeded);
            catchUp.NoteTried(letter, succeeded);
            slots.ReleaseRetry();
            if (!letter.WasReported)
                isSuspectRunning = false;
            Interlocked.Decrement(ref running);
            // The next letter of its key, or the next suspect, can be taken now. RunDueAsync() waits
            // for a take in any case.
            if (succeeded || !letter.WasReported || !service.Options.Polling)
                Wake();
        }
    }
}
