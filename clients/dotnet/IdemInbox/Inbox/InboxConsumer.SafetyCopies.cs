using Npgsql;

namespace IdemInbox;

// A broker may drop a message that is handed back too often, as RabbitMQ 4 does after 20 times.
// Before the verdict Retry for a handler's error, the consumer therefore stores a copy, due after
// RetryFor. A redelivery is still claimed, and deletes the copy when it commits. One that gets
// Retry again postpones the copy, which thus runs only once the broker has stopped delivering.
public sealed partial class InboxConsumer
{
    // From this many deliveries on, the copy is also listed in idem_attention, with the error.
    private const int ListedAfter = 10;

    // Which messages got Retry, and how often. Static like Failing.
    private static readonly RecentKeys<(string Consumer, string Id)> Copied = new(10_000);

    // At least twice the longest pause before a verdict, so that the redelivery can come first.
    private TimeSpan CopyDelay => new(Math.Clamp(options.RetryFor.Ticks,
        2 * Math.Max(options.Pause.Ticks, LongestPause.Ticks), 365 * TimeSpan.TicksPerDay));

    // Best effort: the verdict is the same without a copy.
    private async Task KeepCopiesAsync(
        PendingMessage[] run, Exception error, CancellationToken cancellation)
    {
        foreach (var pending in run)
        {
            var canBeRetried = pending.Message is { Stream: null, Body: not null };
            if (pending.Outcome != Outcome.Claimed || !canBeRetried)
                continue;
            try
            {
                await KeepCopyAsync(pending, error, cancellation);
            }
            catch (PostgresException refusal) when (refusal.Kind() == ErrorKind.Invalid)
            {
                // It is too large.
            }
            catch (Exception) when (!cancellation.IsCancellationRequested)
            {
                return;     // the database is away, and the others would wait for it in vain
            }
        }
    }

    private async Task KeepCopyAsync(
        PendingMessage pending, Exception error, CancellationToken cancellation)
    {
        if (!await letters.ReceiveAsync(pending, CopyDelay, cancellation))
            return;
        var retries = Copied.Add((Name, pending.Message.Id)).Times;
        var deliveries = pending.Message.Headers.GetValueOrDefault("x-delivery-count");
        var isNearLimit = deliveries is (int and >= ListedAfter) or (long and >= ListedAfter);
        if (retries == ListedAfter || (retries < ListedAfter && isNearLimit))
            await letters.FailAgainAsync(pending.Message.Id, error.Describe(), retry: true,
                after: CopyDelay, cancellation);
        else
            await letters.PostponeAsync(pending.Message.Id, CopyDelay, cancellation);
    }
}
