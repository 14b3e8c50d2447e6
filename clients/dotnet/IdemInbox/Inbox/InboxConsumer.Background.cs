using System.Runtime.ExceptionServices;

namespace IdemInbox;

public sealed partial class InboxConsumer
{
    internal const string RetryJob = "Retrying the dead letters";

    private const int MaxSlowRetries = 5;

    /// <summary>
    /// Retries due dead letters, and sweeps if there is a publisher, until it is cancelled. Errors are logged.
    /// AddIdemInboxConsumer() runs this in a hosted service. Any number of processes may do so.
    /// A retry that takes longer than Interval is logged and left running; up to five run at once.
    /// </summary>
    public Task RunAsync(CancellationToken cancellation)
    {
        RefuseAmbientTransaction();
        return Task.WhenAll(
            RetryUntilCancelledAsync(cancellation),
            options.Publisher == null ? Task.CompletedTask
                : log.RepeatAsync(OutboxSweep.Job, () => SweepAsync(options.SweepAfter, cancellation), options.Interval, cancellation));
    }

    /// <summary>Gives each dead letter that is due one try with the handler.</summary>
    /// <param name="limit">Takes at most this many.</param>
    /// <param name="cancellation">A letter that was taken and not tried is due again later.</param>
    /// <returns>How many were processed.</returns>
    public async Task<int> RetryDueAsync(int limit = 100, CancellationToken cancellation = default)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(limit);
        RefuseAmbientTransaction();
        var processed = 0;
        for (var taken = 0; taken < limit; taken++)
        {
            if (await letters.TakeNextAsync(cancellation) is not { } letter)
                break;
            processed += await RetryAsync(letter, cancellation) ? 1 : 0;
        }
        return processed;
    }

    /// <summary>Publishes the messages that have been unsent for that long, and returns their number.</summary>
    /// <exception cref="AggregateException">Some could not be published, and stay stored.</exception>
    public Task<int> SweepAsync(TimeSpan olderThan, CancellationToken cancellation = default)
    {
        RefuseAmbientTransaction();
        var publish = log.WarnOfEffects(
            options.Publisher ?? throw new InvalidOperationException("The consumer has no Publisher."));
        return database.UseAsync(connection =>
            new OutboxSweep(new HeldConnection(connection), Name, options.Schema, publish, options.PublishTimeout, cancellation).RunAsync(olderThan, log), cancellation);
    }

    // A slow handler is not cancelled, since it has no time limit. Its claim keeps the letter from
    // being taken again. Each one holds a connection, hence the limit on their number.
    private async Task RetryUntilCancelledAsync(CancellationToken cancellation)
    {
        var slow = new List<Task>();
        async Task DrainAsync()
        {
            while (await letters.TakeNextAsync(cancellation) is { } letter)
            {
                var retry = Task.Run(() => RetryAsync(letter, cancellation), cancellation);
                if (await retry.EndsWithinAsync(options.Interval, CancellationToken.None))
                {
                    await retry;
                    continue;
                }
                slow.RemoveAll(task => task.IsCompleted);
                slow.Add(log.WatchAsync(RetryJob, () => retry, cancellation));
                log.Slow(letter.Message.Id, options.Interval, MaxSlowRetries - slow.Count);
                if (slow.Count == MaxSlowRetries)
                    await Task.WhenAny(slow).WaitAsync(cancellation);
            }
        }

        try
        {
            await log.RepeatAsync(RetryJob, DrainAsync, options.Interval, cancellation);
        }
        finally
        {
            await Task.WhenAll(slow).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private async Task<bool> RetryAsync(Letter letter, CancellationToken cancellation)
    {
        var message = letter.Message;
        if (!letter.CanBeTried)
        {
            log.Report(message.Id, new(Verdict.Dead, Error: Letter.Incomplete()));
            await letters.FailAgainAsync(
                message.Id, letter.Reason, retry: false, after: null, cancellation);
            return false;
        }

        var pending = new PendingMessage(message, Name, options, isLetter: true)
        {
            TryNumber = letter.TryNumber,
        };
        if (await TryCommitAsync([pending], cancellation) is { } error)
        {
            if (pending.Outcome == null)
                ExceptionDispatchInfo.Throw(error);     // every letter's claim would fail
            log.Report(message.Id, new(Verdict.Dead, Error: error));
            await letters.FailAgainAsync(message.Id, error.Describe(),
                retry: error.Kind() != ErrorKind.Invalid, after: null, cancellation);
            return false;
        }
        await SettleAsync([pending], cancellation);
        log.Report(message.Id, pending.Result);
        return pending.Outcome == Outcome.Claimed;
    }
}
