using System.Diagnostics;
using System.Threading.Channels;

namespace IdemInbox;

// Takes the stored messages that are due, and tries each in a slot.
internal sealed class RetryLoop(
    LetterStore letters, Slots slots, Tries tries, PendingMessages messages,
    InboxRunnerOptions options, Lifetime lifetime, RunnerLog log)
{
    private static readonly TimeSpan TimeToPostpone = TimeSpan.FromSeconds(2);

    // A letter whose process died may kill the next one too. So a new runner first gives the
    // broker's redeliveries this long to be stored; each crash before that costs them a delivery.
    private static readonly TimeSpan HeadStart = TimeSpan.FromSeconds(3);
    private readonly Stopwatch sinceStart = new();

    // Holds at most one wake-up call for the retry loop.
    private readonly Channel<bool> alarm = Channel.CreateBounded<bool>(1);

    // Whether a letter is running whose previous try killed its process. Such letters run one at a
    // time, so that the culprit does not take the same neighbors with it again.
    private volatile bool isSuspectRunning;

    public void Wake() => alarm.Writer.TryWrite(true);

    public Task RunAsync()
    {
        sinceStart.Start();
        return lifetime.RepeatAsync(RunnerEvent.TakeFailed, DrainAsync, SleepUntilWokenAsync);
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
        poll.CancelAfter(options.Interval);
        await alarm.Reader.ReadAsync(poll.Token);
    }

    // Takes as many letters as there are slots for, so that each starts at once, within its lease.
    private async Task<int> TakeAndStartAsync()
    {
        var granted = await slots.AcquireForRetriesAsync(lifetime.Stopping);
        var mayRisk = !isSuspectRunning && sinceStart.Elapsed >= HeadStart;
        List<Letter> taken = [];
        try
        {
            taken = await letters.TakeAsync(
                granted, options.Lease, maxUnreported: mayRisk ? 1 : 0, lifetime.Aborting);
        }
        finally
        {
            slots.EndTake(unused: granted - taken.Count);
        }
        foreach (var letter in taken)
        {
            if (!letter.WasReported)
                isSuspectRunning = true;
            _ = RetryAsync(letter);
        }
        return taken.Count;
    }

    private async Task RetryAsync(Letter letter)
    {
        var id = letter.Message.Id;
        try
        {
            if (letter.CanBeTried)
                await tries.RunAsync(messages.Of(letter), lifetime.Stopping);
            else
            {
                log.Report(RunnerEvent.ParkedIncomplete, Letter.Incomplete(), id);
                await letters.FailAgainAsync(id, letter.Reason, retry: false, null, lifetime.Aborting);
            }
        }
        catch (OperationCanceledException) when (lifetime.Stopping.IsCancellationRequested)
        {
            // Otherwise the letter would wait for its lease, and count as a crash.
            using var timeout = new CancellationTokenSource(TimeToPostpone);
            await letters.PostponeAsync(id, TimeSpan.Zero, timeout.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        catch (Exception error)
        {
            log.Report(RunnerEvent.LeftToLease, error, id);
        }
        finally
        {
            slots.ReleaseRetry();
            if (!letter.WasReported)
            {
                isSuspectRunning = false;
                Wake();
            }
        }
    }
}
