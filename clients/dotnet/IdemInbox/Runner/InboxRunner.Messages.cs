using Microsoft.Extensions.Logging;

namespace IdemInbox;

// What becomes of one message, whether it comes from the broker or from the retry loop.
public sealed partial class InboxRunner
{
    private const int ConflictRetries = 20;

    // The first try gets its headers by way of their stored form, as every later one does.
    private PendingMessage Pending(ConsumedMessage message)
    {
        var stored = StoredHeaders.Encode(message.Headers, withoutBody: false);
        var headers = StoredHeaders.Decode(stored, out _);
        return new(new(message.Id, message.Body, headers), Name, claimOptions)
        {
            StoresMissingBody = true,
        };
    }

    // False if the message has been processed, and null if the database refuses its id or size.
    private async Task<bool?> TryReceiveAsync(ConsumedMessage message)
    {
        var pending = Pending(message);
        if (!pending.HasValidId)
            return null;
        do
        {
            try
            {
                var stored = await letters.ReceiveAsync(pending, TimeSpan.Zero, aborting.Token);
                if (stored)
                    WakeRetryLoop();
                return stored;
            }
            catch (Npgsql.PostgresException error) when (error.SqlState == "55000")
            {
                return null;    // an unfinished side effect, which the claim will report
            }
            catch (Exception error) when (error.Kind() == ErrorKind.Invalid)
            {
                // The body may merely be no JSON.
            }
        } while (pending.FallBackToBytes());
        return null;
    }

    private async Task DeliverAsync(ConsumedMessage message, CancellationToken waiting)
    {
        await slots.AcquireForDeliveryAsync(waiting);
        try
        {
            await ProcessAsync(Pending(message), waiting);
        }
        catch (Exception error) when (error.Kind() == ErrorKind.Invalid)
        {
            Log.Report(LogLevel.Error, "cannot be stored", error, message.Id);
            throw new UnstorableMessageException(
                "The database refuses to store the message.", error);
        }
        finally
        {
            slots.ReleaseDelivery();
        }
    }

    // Runs in a slot. Returns once the message is processed or stored.
    private async Task ProcessAsync(PendingMessage pending, CancellationToken waiting)
    {
        if (!pending.HasValidId)
        {
            await StoreAsync(pending, PendingMessage.InvalidId(), waiting);
            return;
        }
        while (true)
        {
            var error = await TryCommitAsync(pending);
            switch (pending.Outcome, error)
            {
                case (Outcome.Claimed or Outcome.Duplicate, null):
                    InboxTrace.Count(Name, Verdict.Ack);
                    if (pending.Outcome == Outcome.Duplicate || pending.HasUsedOutbox)
                        await PublishAsync(pending);
                    return;
                case (Outcome.Claimed, not null) or (Outcome.Mismatch, null):
                    await StoreAsync(pending, error, waiting);
                    return;
                case (Outcome.NeedsReconciliation, null):
                    await ParkBehindAttemptAsync(pending, waiting);
                    return;
                case (null, not null) when error.Kind() == ErrorKind.Invalid:
                    if (pending.FallBackToBytes())
                        continue;
                    await StoreAsync(pending, error, waiting);
                    return;
                default:
                    // The claim failed, or another process has the message. It is not to blame.
                    await PauseAsync(error, waiting);
                    continue;
            }
        }
    }

    // Returns the error, if any. A transaction that met a conflict is repeated, after a random
    // pause of up to 2 ms, 4 ms and so on to 256 ms.
    private async Task<Exception?> TryCommitAsync(PendingMessage pending)
    {
        for (var conflicts = 1; ; conflicts++)
        {
            pending.Outcome = null;
            using (var trace = InboxTrace.Start(pending))
                try
                {
                    var transaction =
                        new TimedTransaction(database, pending, options, serverLimits, preparation);
                    await transaction.RunAsync(aborting.Token);
                    trace.Record(pending.Outcome!.Value);
                    return null;
                }
                catch (Exception error)
                {
                    aborting.Token.ThrowIfCancellationRequested();
                    trace.Fail(error);
                    if (!error.IsConflict() || conflicts > ConflictRetries)
                        return error;
                }
            await Task.Delay(Random.Shared.Next(1 << Math.Min(conflicts, 8)), aborting.Token);
        }
    }

    // Without an error, the message is a mismatch.
    private async Task StoreAsync(
        PendingMessage pending, Exception? error, CancellationToken waiting)
    {
        var (id, retry) = (pending.Message.Id, error != null && error.Kind() != ErrorKind.Invalid);
        var stored = await PersistAsync(async () => pending.IsLetter
            ? await letters.FailAgainAsync(
                id, error!.Describe(), retry, error!.Delay(), aborting.Token)
            : (await letters.StoreAsync(pending, error, aborting.Token)).Verdict == Verdict.Dead,
            waiting);
        InboxTrace.Count(Name, stored ? Verdict.Dead : Verdict.Ack);
        var (level, what) = (stored, error) switch
        {
            (false, _) => (LogLevel.Warning, "has been processed despite an error"),
            (_, null) => (LogLevel.Error, "is a mismatch: its id is known with other content"),
            _ when retry && !pending.IsLastTry => (LogLevel.Warning, "failed and will be retried"),
            _ => (LogLevel.Error, "failed and is parked"),
        };
        Log.Report(level, what, error, id);
        if (!stored)
            await PublishAsync(pending);    // the commit succeeded after all, or another copy's did
    }

    // The id belongs to a side effect whose outcome is unknown. Waiting for an operator to settle
    // that would take a slot for good.
    private async Task ParkBehindAttemptAsync(PendingMessage pending, CancellationToken waiting)
    {
        const string what = "is parked, because an interrupted side effect has the same id";
        await PersistAsync(
            () => letters.ParkUnderSubstituteAsync(pending.Message, what, aborting.Token), waiting);
        InboxTrace.Count(Name, Verdict.Dead);
        Log.Report(LogLevel.Error, what, null, pending.Message.Id);
    }

    // The work has committed, so what fails here is left to the sweeper.
    private async Task PublishAsync(PendingMessage pending)
    {
        if (options.Publisher == null)
            return;
        try
        {
            var publish = Publisher.Within(options.PublishTimeout);
            if (await database.PublishAsync(pending, publish, aborting.Token) is { } parked)
                Log.Report(
                    LogLevel.Error, "sent a message that is parked", parked, pending.Message.Id);
        }
        catch (Exception error)
        {
            Log.Report(LogLevel.Warning, "left messages to the sweeper", error, pending.Message.Id);
        }
    }

    // On a thread of its own, so that the timeout also frees the slot of a publisher that blocks.
    private UnsentMessagePublisher Publisher => (message, cancellation) =>
        Task.Run(() => options.Publisher!(message, cancellation), cancellation);
}
