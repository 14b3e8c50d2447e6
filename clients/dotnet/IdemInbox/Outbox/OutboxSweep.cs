using System.Diagnostics;

namespace IdemInbox;

// One sweep. It takes messages under a lease in a short transaction, and publishes them outside of it.
internal sealed class OutboxSweep(
    ITransactions transactions, string consumer, string? schema, UnsentMessagePublisher publish, TimeSpan timeout,
    CancellationToken cancellation)
{
    public const string Job = "Publishing the unsent messages";
    public static readonly TimeSpan DefaultTimeout = TimeSpan.FromSeconds(30);

    private const int Size = 100;

    // A sweep with an age of zero repeats what this process failed to sweep without waiting for the schedule, as in 1.2.
    private static readonly RecentKeys<(string Database, string? Schema, string Consumer, string Id)> Failed = new(1000);

    private readonly Stopwatch running = Stopwatch.StartNew();
    private readonly List<Exception> errors = [];
    private readonly HashSet<string> failedIds = [];
    private string database = "";
    private int total;

    public async Task<int> RunAsync(TimeSpan olderThan, ConsumerLog? log)
    {
        database = await transactions.UseAsync((connection, _) => Task.FromResult(connection.ConnectionString), cancellation);
        await SweepDueAsync(olderThan);
        if (olderThan == TimeSpan.Zero)
            await SweepRememberedAsync();
        return errors.Count == 0 ? total : throw new AggregateException("Some messages were not published.", errors);
    }

    private async Task SweepDueAsync(TimeSpan olderThan)
    {
        for (var size = 10; ;)
        {
            // No publish starts after half of the lease, so each ends within it.
            var leased = Stopwatch.StartNew();
            var messages = await UnsentMessage.TakeAsync(
                transactions, schema, consumer, size, olderThan, 2 * timeout, cancellation);
            if (messages.Count == 0)
                return;
            var published = await PublishAsync(
                messages.TakeWhile((_, index) => index == 0 || leased.Elapsed < timeout), message => message.Stream ?? message.IncomingId);
            if (published == 0 && running.Elapsed > timeout)
                return;     // the broker seems to be down
            // Taking a message counts as a try, so take only what the broker can confirm in time.
            size = leased.Elapsed < timeout ? Math.Min(2 * size, Size) : 1;
        }
    }

    private async Task SweepRememberedAsync()
    {
        foreach (var key in Failed.ToArray().Where(key => key == (database, schema, consumer, key.Id)))
        {
            if (errors.Count > 0 && running.Elapsed > timeout)
                return;
            var messages = await transactions.UseAsync((connection, token) =>
                new ClaimOutbox(connection, new Claim(key.Id, consumer) { Schema = schema }).GetUnsentAsync(token), cancellation);
            if (messages.Any(message => failedIds.Contains(message.IncomingId)))
                continue;
            Failed.Remove(key);
            await PublishAsync(messages, _ => key.Id);
        }
    }

    private void Remember(UnsentMessage message) => Failed.Add((database, schema, consumer, message.IncomingId));

    // After a failure, the later messages of the same sequence wait, to keep their order.
    private async Task<int> PublishAsync(IEnumerable<UnsentMessage> messages, Func<UnsentMessage, string> sequence)
    {
        var (before, stopped, published, undeleted) = (total, new HashSet<string>(), new List<Guid>(), Stopwatch.StartNew());
        async Task DeleteAsync()
        {
            Guid[] ids = [.. published];
            published.Clear();
            await UnsentMessage.DeleteAsync(transactions, schema, ids);
            undeleted.Restart();
        }

        try
        {
            foreach (var message in messages)
            {
                if (stopped.Contains(sequence(message)))
                    Remember(message);
                else if (await TryPublishAsync(message) is { } error)
                {
                    stopped.Add(sequence(message));
                    await DeleteAsync();
                    if (!await UnsentMessage.FailAsync(transactions, schema, message.Id, error))
                        Remember(message);
                }
                else
                {
                    published.Add(message.Id);
                    if (undeleted.Elapsed.TotalSeconds >= 1)
                        await DeleteAsync();
                }
            }
        }
        finally
        {
            await DeleteAsync();
        }
        return total - before;
    }

    private async Task<Exception?> TryPublishAsync(UnsentMessage message)
    {
        try
        {
            await publish.Within(timeout)(message, cancellation);
            total++;
            return null;
        }
        catch (Exception error) when (!cancellation.IsCancellationRequested)
        {
            failedIds.Add(message.IncomingId);
            if (errors.Count <= Size)
                errors.Add(error);
            return error;
        }
    }
}
