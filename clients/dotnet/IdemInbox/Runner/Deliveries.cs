using Npgsql;

namespace IdemInbox;

// Takes in a source's messages. Each is either tried in a slot or stored for the retry loop.
internal sealed class Deliveries(
    LetterStore letters, Slots slots, Tries tries, RetryLoop retryLoop, Outbox outbox,
    PendingMessages messages, InboxRunnerOptions options, Lifetime lifetime, RunnerLog log)
{
    private enum Receipt
    {
        Stored,
        AlreadyProcessed,
        Refused,    // for its id or its size
    }

    public Task HandleAsync(ConsumedMessage message, CancellationToken waiting) =>
        message.Redelivered ? HandleRedeliveryAsync(message, waiting) : TryAsync(message, waiting);

    public async Task ReceiveAsync(ConsumedMessage message, CancellationToken waiting)
    {
        if (await StoreAsync(message) == Receipt.Refused)
            await TryAsync(message, waiting);
    }

    private async Task HandleRedeliveryAsync(ConsumedMessage message, CancellationToken waiting)
    {
        var receipt = await lifetime.PersistAsync(() => StoreAsync(message), waiting);
        if (receipt == Receipt.Refused)
            await TryAsync(message, waiting);
        else if (receipt == Receipt.AlreadyProcessed)
            await outbox.PublishAsync(messages.Of(message));    // what its first delivery left
    }

    private async Task<Receipt> StoreAsync(ConsumedMessage message)
    {
        var pending = messages.Of(message);
        if (!pending.HasValidId)
            return Receipt.Refused;
        do
        {
            try
            {
                if (!await letters.ReceiveWithinAsync(pending, options.CallLimit, lifetime.Aborting))
                    return Receipt.AlreadyProcessed;
                retryLoop.Wake();
                return Receipt.Stored;
            }
            catch (PostgresException error) when (error.SqlState == "55000")
            {
                return Receipt.Refused;     // an unfinished side effect, which the claim will report
            }
            catch (Exception error) when (error.Kind() == ErrorKind.Invalid)
            {
                // The body may merely be no JSON.
            }
        } while (pending.FallBackToBytes());
        return Receipt.Refused;
    }

    private async Task TryAsync(ConsumedMessage message, CancellationToken waiting)
    {
        await slots.AcquireForDeliveryAsync(waiting);
        try
        {
            await tries.RunAsync(messages.Of(message), waiting);
        }
        catch (Exception error) when (error.Kind() == ErrorKind.Invalid)
        {
            log.Report(RunnerEvent.Unstorable, error, message.Id);
            throw new UnstorableMessageException(
                "The database refuses to store the message.", error);
        }
        finally
        {
            slots.ReleaseDelivery();
        }
    }
}
