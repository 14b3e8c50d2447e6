using System.Diagnostics;
using System.Threading.Channels;
using Microsoft.Extensions.Logging;
using Npgsql;

namespace IdemInbox;

// The runner's loops. Each runs by itself, so that none can hold up another.
public sealed partial class InboxRunner
{
    private static readonly TimeSpan TimeToPostpone = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan CheckInterval = TimeSpan.FromMinutes(1);

    // A letter whose process died may kill the next one too. So a new runner first gives the
    // broker's redeliveries this long to be stored; each crash before that costs them a delivery.
    private static readonly TimeSpan HeadStart = TimeSpan.FromSeconds(3);
    private readonly Stopwatch sinceStart = new();

    // Holds at most one wake-up call for the retry loop.
    private readonly Channel<bool> alarm = Channel.CreateBounded<bool>(1);

    // Whether a letter is running whose previous try killed its process. Such letters run one at a
    // time, so that the culprit does not take the same neighbors with it again.
    private volatile bool isSuspectRunning;

    private void WakeRetryLoop() => alarm.Writer.TryWrite(true);

    private Task RunRetryLoopAsync()
    {
        sinceStart.Start();
        return RepeatAsync("cannot take stored messages", DrainAsync, SleepUntilWokenAsync);
    }

    private async Task DrainAsync()
    {
        while (await TakeAndStartAsync() > 0)
        {
        }
    }

    private async Task SleepUntilWokenAsync()
    {
        using var poll = CancellationTokenSource.CreateLinkedTokenSource(stopping.Token);
        poll.CancelAfter(options.Interval);
        await alarm.Reader.ReadAsync(poll.Token);
    }

    private Task RunSweeperAsync() => options.Publisher == null
        ? Task.CompletedTask
        : RepeatAsync("cannot publish some unsent messages",
            () => database.UseAsync(SweepAsync, stopping.Token),
            () => Task.Delay(options.Interval, stopping.Token));

    private Task<int> SweepAsync(NpgsqlConnection connection) =>
        new OutboxSweep(connection, Name, claimOptions.Schema, Publisher, options.PublishTimeout,
            stopping.Token).RunAsync(options.SweepAfter, log: null);

    // Logs the counts of repeated causes, and notices when an operator changes the timeouts.
    private Task RunHousekeepingAsync() => RepeatAsync(Waiting, async () =>
    {
        await Task.Delay(CheckInterval, stopping.Token);
        Log.Flush();
        serverLimits = await database.UseAsync(connection =>
            ReadinessCheck.ServerLimitsAsync(connection, options.ServerLimit, stopping.Token),
            stopping.Token);
    }, () => Task.CompletedTask);

    // A pause may also end by being cancelled.
    private async Task RepeatAsync(string failure, Func<Task> run, Func<Task> pause)
    {
        while (!stopping.IsCancellationRequested)
        {
            try
            {
                await run();
            }
            catch (Exception error)
            {
                if (!stopping.IsCancellationRequested)
                    Log.Report(LogLevel.Warning, failure, error);
            }
            await pause().ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    // Takes as many letters as there are slots for, so that each starts at once, within its lease.
    private async Task<int> TakeAndStartAsync()
    {
        var granted = await slots.AcquireForRetriesAsync(stopping.Token);
        var mayRisk = !isSuspectRunning && sinceStart.Elapsed >= HeadStart;
        List<Letter> taken = [];
        try
        {
            taken = await letters.TakeAsync(
                granted, options.Lease, maxUnreported: mayRisk ? 1 : 0, aborting.Token);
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
                await ProcessAsync(new(letter.Message, Name, claimOptions, isLetter: true)
                {
                    TryNumber = letter.TryNumber,
                    IsLastTry = letter.IsLast,
                }, stopping.Token);
            else
            {
                Log.Report(LogLevel.Error, "is parked", Letter.Incomplete(), id);
                await letters.FailAgainAsync(id, letter.Reason, retry: false, null, aborting.Token);
            }
        }
        catch (OperationCanceledException) when (stopping.IsCancellationRequested)
        {
            // Otherwise the letter would wait for its lease, and count as a crash.
            using var timeout = new CancellationTokenSource(TimeToPostpone);
            await letters.PostponeAsync(id, TimeSpan.Zero, timeout.Token)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
        catch (Exception error)
        {
            Log.Report(LogLevel.Warning, "is due again when its lease ends", error, id);
        }
        finally
        {
            slots.ReleaseRetry();
            if (!letter.WasReported)
            {
                isSuspectRunning = false;
                WakeRetryLoop();
            }
        }
    }
}
