using Npgsql;

namespace IdemInbox;

// Publishes the committed messages of one claim. It borrows a connection for each step in
// the database, so that it need not hold one while it waits for the broker.
internal sealed class ClaimPublisher(
    ITransactions transactions, IClaim claim, UnsentMessagePublisher publish)
{
    // Returns whether it parked the message.
    public static async Task<bool> TryMarkFailedAsync(ITransactions transactions, IClaim claim, Guid id, Exception error)
    {
        try
        {
            return await transactions.UseAsync(async (connection, token) =>
            {
                await using var batch = UnsentMessage.AddFailure(connection.CreateBatch(), Sql.Prefix(claim.Schema),
                    Sql.Id(claim.MessageId), claim.Consumer, id, error.Describe(), retry: !SendFailure.Parks(error));
                return await batch.ExecuteScalarAsync(token) is true;
            }, CancellationToken.None);
        }
        catch (Exception failure) when (failure is NpgsqlException or InvalidOperationException)
        {
            return false;       // the caller reports the publisher's error, which this one would hide
        }
    }

    // Returns the error of a message that it parked, and throws any other.
    public async Task<Exception?> RunAsync(CancellationToken cancellation)
    {
        while (true)
        {
            var messages = await transactions.UseAsync((connection, token) =>
                new ClaimOutbox(connection, claim).GetUnsentAsync(token), cancellation);
            if (messages.Count == 0)
                return null;
            var parked = await PublishEachAsync(messages, cancellation);
            if (parked != null || messages[^1].IncomingId == $"{claim.MessageId}")
                return parked;
        }
    }

    private async Task<Exception?> PublishEachAsync(
        IReadOnlyList<UnsentMessage> messages, CancellationToken cancellation)
    {
        var published = 0;
        try
        {
            for (; published < messages.Count; published++)
                await publish.CallAsync(messages[published], cancellation);
            return null;
        }
        catch (Exception error) when (!cancellation.IsCancellationRequested)
        {
            if (await TryMarkFailedAsync(transactions, claim, messages[published].Id, error))
                return error;
            throw;
        }
        finally
        {
            var sent = messages.Take(published).Select(message => message.Id);
            await UnsentMessage.DeleteAsync(transactions, claim.Schema, [.. sent]);
        }
    }
}

internal static class Publishing
{
    public static readonly TimeSpan DefaultTimeout = TimeSpan.FromSeconds(30);

    public static Task<Exception?> PublishAsync(
        this IDriver database, IClaim claim, UnsentMessagePublisher publish,
        CancellationToken cancellation) =>
        new ClaimPublisher(new UntimedTransactions(database), claim, publish).RunAsync(cancellation);

    // The result of a packaged publisher is no answer of the broker's.
    public static Task CallAsync(this UnsentMessagePublisher publish, UnsentMessage message, CancellationToken cancellation) =>
        publish.Target is IBrokerPublisher
            ? publish(message, cancellation) : ReturnedValue.RequireNothingAsync(publish(message, cancellation));

    // Gives up after the timeout, even on a publisher that ignores its token.
    public static UnsentMessagePublisher Within(
        this UnsentMessagePublisher publish, TimeSpan timeout) => async (message, cancellation) =>
    {
        using var limit = CancellationTokenSource.CreateLinkedTokenSource(cancellation);
        limit.CancelAfter(timeout);
        try
        {
            await publish.CallAsync(message, limit.Token).WaitAsync(limit.Token);
        }
        catch (OperationCanceledException) when (
            limit.IsCancellationRequested && !cancellation.IsCancellationRequested)
        {
            throw new TimeoutException($"The broker did not confirm the message within {timeout}.");
        }
    };
}
