namespace IdemInbox;

// Publishes the committed messages of one claim. withOutbox lends it a connection for each step in
// the database, so that it need not hold one while it waits for the broker.
internal sealed class ClaimPublisher(
    Func<Func<ClaimOutbox, Task>, Task> withOutbox, IClaim claim, UnsentMessagePublisher publish)
{
    // Returns the error of a message that it parked, and throws any other.
    public async Task<Exception?> RunAsync(CancellationToken cancellation)
    {
        while (true)
        {
            IReadOnlyList<UnsentMessage> messages = [];
            await withOutbox(async outbox => messages = await outbox.GetUnsentAsync(cancellation));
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
                await publish(messages[published], cancellation);
            return null;
        }
        catch (Exception error) when (!cancellation.IsCancellationRequested)
        {
            var (id, parked) = (messages[published].Id, false);
            await withOutbox(async outbox => parked = await outbox.MarkFailedAsync(id, error));
            if (parked)
                return error;
            throw;
        }
        finally
        {
            var sent = messages.Take(published).Select(message => message.Id);
            if (published > 0)
                await withOutbox(outbox => outbox.MarkSentAsync(sent));
        }
    }
}

internal static class Publishing
{
    public static Task<Exception?> PublishAsync(
        this IConsumerDatabase database, IClaim claim, UnsentMessagePublisher publish,
        CancellationToken cancellation)
    {
        // Not cancellable, because what went out must be deleted even if the caller is stopping.
        Task WithOutbox(Func<ClaimOutbox, Task> use) => database.UseAsync(async connection =>
        {
            await use(new(connection, claim));
            return true;
        }, CancellationToken.None);

        return new ClaimPublisher(WithOutbox, claim, publish).RunAsync(cancellation);
    }

    // Gives up after the timeout, even on a publisher that ignores its token.
    public static UnsentMessagePublisher Within(
        this UnsentMessagePublisher publish, TimeSpan timeout) => async (message, cancellation) =>
    {
        using var limit = CancellationTokenSource.CreateLinkedTokenSource(cancellation);
        limit.CancelAfter(timeout);
        try
        {
            await publish(message, limit.Token).WaitAsync(limit.Token);
        }
        catch (OperationCanceledException) when (
            limit.IsCancellationRequested && !cancellation.IsCancellationRequested)
        {
            throw new TimeoutException($"The broker did not confirm the message within {timeout}.");
        }
    };
}
