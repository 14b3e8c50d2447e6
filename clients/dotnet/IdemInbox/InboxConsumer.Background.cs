using System.Runtime.ExceptionServices;

namespace IdemInbox;

public sealed partial class InboxConsumer
{
    /// <summary>
    /// Retries due dead letters, and sweeps if there is a publisher, until it is cancelled. Errors are logged.
    /// AddIdemInboxConsumer() runs this in a hosted service. Any number of processes may do so.
    /// </summary>
    public Task RunAsync(CancellationToken cancellation)
    {
        RefuseAmbientTransaction();
        return Task.WhenAll(
            log.RepeatAsync("Retrying the dead letters", () => RetryDueAsync(int.MaxValue, cancellation), options.Interval, cancellation),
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
        for (var taken = 0; taken < limit && await letters.TakeAsync(cancellation) is var (message, reason); taken++)
            processed += await RetryAsync(message, reason, cancellation) ? 1 : 0;
        return processed;
    }

    /// <summary>Publishes the messages that have been unsent for that long, and returns their number.</summary>
    /// <exception cref="AggregateException">Some could not be published, and stay stored.</exception>
    public Task<int> SweepAsync(TimeSpan olderThan, CancellationToken cancellation = default)
    {
        RefuseAmbientTransaction();
        var publish = options.Publisher ?? throw new InvalidOperationException("The consumer has no Publisher.");
        return database.UseAsync(connection =>
            new OutboxSweep(connection, Name, options.Schema, publish, options.PublishTimeout, cancellation).RunAsync(olderThan, log), cancellation);
    }

    private async Task<bool> RetryAsync(ConsumedMessage message, string reason, CancellationToken cancellation)
    {
        // Under a substitute id, the claim could not tell that the work has been done.
        if (message.Body == null || message.Id.StartsWith(DeadLetterStore.SubstitutePrefix, StringComparison.Ordinal))
        {
            log.Report(message.Id, new(Verdict.Dead, Error: new InvalidMessageException(
                "The dead letter lacks its body or its own id, so it has to be published again.")));
            await letters.FailAgainAsync(message.Id, reason, retry: false, cancellation);
            return false;
        }

        var pending = new PendingMessage(message, Name, options, isLetter: true);
        if (await TryCommitAsync([pending], cancellation) is { } error)
        {
            if (pending.Outcome == null)
                ExceptionDispatchInfo.Throw(error);     // every letter's claim would fail
            log.Report(message.Id, new(Verdict.Dead, Error: error));
            await letters.FailAgainAsync(message.Id, error.Describe(), error.Kind() != ErrorKind.Invalid, cancellation);
            return false;
        }
        await SettleAsync([pending], cancellation);
        log.Report(message.Id, pending.Result);
        return pending.Outcome == Outcome.Claimed;
    }
}
