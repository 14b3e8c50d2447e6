namespace IdemInbox;

// Takes in a source's messages. Each is either tried in a slot or stored for the retry loop. Their
// order is that of the calls, so a message joins its lanes before the first await.
internal sealed class Deliveries(
    Service service, Startup startup, PendingMessages messages, Storing storing, Slots slots,
    Tries tries, RetryLoop retryLoop, CatchUp catchUp, Pacing pacing, HandlerOutbox outbox)
{
    // A keyed message keeps its place here until it is processed or stored.
    private readonly Lanes keys = new();

    // With one slot, a message without a key keeps its place here until it is stored or has the slot.
    private readonly Lanes entrance = new();

    // Messages without an id are parked one after another, because a replay takes them in that order.
    private readonly Lanes parking = new();

    public async Task HandleAsync(ConsumedMessage delivered, CancellationToken waiting)
    {
        var arrival = messages.Identify(delivered);
        var message = arrival.Message;
        var lane = message.Key == null && service.Options.Slots == 1 ? CatchUp.Unkeyed : null;
        using var place = entrance.Join(lane);
        await InTurnAsync(arrival, startup.WaitAsync, async () =>
        {
            await place.WaitAsync(waiting);
            if (delivered.Redelivered)
            {
                message.PrecedesFresh = lane != null;
                await HandleRedeliveryAsync(message, place, waiting);
                return;
            }
            if (service.Options.Polling)    // both wait for the retry loop
            {
                await catchUp.WaitAsync(message, waiting);
                if (message.Key != null)
                    await pacing.WaitAsync(message.Key, waiting);
            }
            await TryAsync(message, place, waiting);
        }, waiting);
    }

    public Task ReceiveAsync(ConsumedMessage delivered, CancellationToken waiting)
    {
        var arrival = messages.Identify(delivered);
        return arrival.Message.Key is { } key ? pacing.HurryAsync(key, StoreInTurnAsync) : StoreInTurnAsync();

        Task StoreInTurnAsync() => InTurnAsync(arrival, startup.WaitUnlessAwayAsync, async () =>
        {
            // Without polling, the database may have gone to sleep, so it gets the time limit to wake up.
            var receipt = await (service.Options.Polling
                ? storing.ReceiveAsync(arrival.Message)
                : StoreAsync(arrival.Message, waiting));
            if (receipt == Receipt.Stored)
                retryLoop.Wake();
            else if (receipt == Receipt.Refused)
                await TryAsync(arrival.Message, default, waiting);
        }, waiting);
    }

    private async Task InTurnAsync(
        Arrival arrival, Func<CancellationToken, Task> waitForStart, Func<Task> settle,
        CancellationToken waiting)
    {
        using var place = keys.Join(arrival.Message.Key);
        using var parkingPlace = parking.Join(arrival.HasId ? null : "");
        var isSettling = false;
        try
        {
            await waitForStart(waiting);
            await place.WaitAsync(waiting);
            await parkingPlace.WaitAsync(waiting);
            isSettling = true;
            await (arrival.Error == null ? settle() : storing.ParkAsync(arrival, waiting));
        }
        catch (Exception error) when (isSettling && error.Kind() == ErrorKind.Invalid)
        {
            service.Log.Report(RunnerEvent.Unstorable, error, arrival.Message.Id);
            throw new UnstorableMessageException(
                "The database refuses to store the message.", error);
        }
        catch
        {
            place.Fail();
            // At shutdown, the message ahead may fail this one before its own token is cancelled.
            if (!isSettling)
                service.Lifetime.Stopping.ThrowIfCancellationRequested();
            throw;
        }
    }

    private async Task HandleRedeliveryAsync(
        ConsumedMessage message, Lanes.Place place, CancellationToken waiting)
    {
        switch (await StoreAsync(message, waiting))
        {
            case Receipt.Stored:
                catchUp.NoteStored(message);
                retryLoop.Wake();
                break;
            case Receipt.AlreadyProcessed:
                place.Dispose();
                await outbox.PublishAsync(messages.Of(message));    // what its first delivery left
                break;
            case Receipt.Refused:
                await TryAsync(message, place, waiting);
                break;
        }
    }

    private async Task TryAsync(ConsumedMessage message, Lanes.Place place, CancellationToken waiting)
    {
        await slots.AcquireForDeliveryAsync(waiting);
        place.Dispose();
        try
        {
            var pending = messages.Of(message);
            if (await tries.RunAsync(pending, waiting) == TryEnd.OutOfOrder)
                await StoreBehindKeyAsync(message, waiting);
            else if (message.Key != null && pending.Outcome == Outcome.Claimed)
                pacing.NoteNoLine(message.Key);
        }
        finally
        {
            slots.ReleaseDelivery();
        }
    }

    private async Task StoreBehindKeyAsync(ConsumedMessage message, CancellationToken waiting)
    {
        var receipt = await StoreAsync(message, waiting);
        if (receipt == Receipt.Stored)
            pacing.NoteJoined(message.Key!, message.Id);
        else if (receipt == Receipt.Refused)
            await storing.ParkAsync(new(message, new InvalidMessageException(
                "The message is too large to wait behind an earlier one of its key.")), waiting);
        retryLoop.Wake();
    }

    private Task<Receipt> StoreAsync(ConsumedMessage message, CancellationToken waiting) =>
        service.Lifetime.PersistAsync(() => storing.ReceiveAsync(message), waiting);
}
