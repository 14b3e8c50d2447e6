using Npgsql;

namespace IdemInbox;

internal enum Receipt
{
    Stored,
    AlreadyProcessed,
    Refused,    // for its id or its size
}

// Stores a runner's messages as letters, and logs why.
internal sealed class Storing(Service service, PendingMessages messages)
{
    private readonly Lifetime lifetime = service.Lifetime;

    // Usable once the inbox has been found.
    public LetterStore Letters => field ??=
        new(service.Transactions, service.Name, service.Inbox.Schema)
        {
            AwaitsStandby = service.Inbox.AwaitsStandby,
        };

    // Stores a message that has not been tried. Throws if the database is away.
    public async Task<Receipt> ReceiveAsync(ConsumedMessage message)
    {
        if (Sizes.IsTooLargeToRetry(message.Body))
        {
            // A webhook must learn of an outage.
            await service.Transactions.UseAsync(
                (connection, token) => connection.ScalarAsync("SELECT 1", [], token), lifetime.Aborting);
            return Receipt.Refused;
        }
        var pending = messages.Of(message);
        do
        {
            try
            {
                return await Letters.ReceiveWithinAsync(pending, service.Options.CallLimit, lifetime.Aborting)
                    ? Receipt.Stored
                    : Receipt.AlreadyProcessed;
            }
            catch (PostgresException error) when (error is { SqlState: "55000", InvariantSeverity: "ERROR" })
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

    // Without an error, the message is a mismatch. False if it turns out to have been processed.
    public async Task<bool> FailAsync(PendingMessage pending, Exception? error, CancellationToken waiting)
    {
        var stored = await lifetime.PersistAsync(async () => pending.IsLetter
            ? await FailLetterAsync(pending, error!)
            : (await Letters.StoreAsync(pending, error, lifetime.Aborting)).Verdict == Verdict.Dead,
            waiting);
        InboxTrace.Count(pending, stored ? Verdict.Dead : Verdict.Ack);
        var happened = (stored, error) switch
        {
            (false, _) => RunnerEvent.ProcessedDespiteError,
            (_, null) => RunnerEvent.Mismatch,
            _ when pending.WillBeRetried => RunnerEvent.WillRetry,
            _ => RunnerEvent.Parked,
        };
        service.Log.Report(happened, error, pending.Message.Id);
        return stored;
    }

    public async Task<int> CountClosedAsync(string key, string[] ids, CancellationToken waiting)
    {
        try
        {
            return await Letters.CountClosedAsync(key, ids, waiting);
        }
        catch (Exception)
        {
            waiting.ThrowIfCancellationRequested();
            return 0;   // the caller's claim will meet and report an outage
        }
    }

    // Parks a message that cannot be tried.
    public Task ParkAsync(Arrival arrival, CancellationToken waiting)
    {
        var (message, error) = (arrival.Message, arrival.Error!);
        if (!arrival.HasId)
            return SubstituteAsync(message, arrival.Parking, error,
                () => Letters.ParkWithoutIdAsync(message, error.Describe(), lifetime.Aborting), waiting);
        var pending = messages.Of(message);
        pending.IsUntried = true;
        return FailAsync(pending, error, waiting);
    }

    // The id belongs to a side effect whose outcome is unknown. Waiting for an operator to settle
    // that would take a slot for good.
    public Task ParkBehindAttemptAsync(ConsumedMessage message, CancellationToken waiting)
    {
        var why = RunnerEvent.ParkedBehindAttempt.Describe().Text;
        return SubstituteAsync(message, RunnerEvent.ParkedBehindAttempt, null,
            () => Letters.ParkUnderSubstituteAsync(message, why, lifetime.Aborting), waiting);
    }

    // Moves a letter that was parked without an id to the id that FindId now gives it, or else
    // parks it again. After a crash in between, the next try finds the id already stored.
    public async Task<bool> MoveToRealIdAsync(Letter letter, CancellationToken waiting)
    {
        var substitute = letter.Message;
        var arrival = messages.Identify(substitute.With(letter.OwnId!, substitute.Key));
        if (arrival is { HasId: true, Error: not null })
            await ParkAsync(arrival, waiting);
        else if (!arrival.HasId || Receipt.Refused ==
            await lifetime.PersistAsync(() => ReceiveAsync(arrival.Message), waiting))
        {
            await ParkAgainAsync(letter, arrival.Parking, arrival.Error);
            return false;
        }
        await lifetime.PersistAsync(
            () => Letters.CloseAsync(substitute.Id, lifetime.Aborting), waiting);
        return true;
    }

    public async Task ParkAgainAsync(Letter letter, RunnerEvent why, Exception? error)
    {
        if (!await Letters.FailAgainAsync(letter.Message.Id, letter.Reason, retry: false, null, lifetime.Aborting))
            return;
        InboxTrace.CountDead(service.Name, willBeRetried: false);
        service.Log.Report(why, error, letter.Message.Id);
    }

    private async Task<bool> FailLetterAsync(PendingMessage pending, Exception error)
    {
        var (message, reason, retry) = (pending.Message, error.Describe(), error.Kind() != ErrorKind.Invalid);
        if (await Letters.FailAgainAsync(message.Id, reason, retry, error.DelayInLoop(pending.TryNumber), lifetime.Aborting))
        {
            pending.WillBeRetried = retry && !pending.IsLastTry;
            return true;
        }
        if (!ClaimTransaction.WasEnded(error))
            return false;
        // The handler's own commit has settled the letter, perhaps with only a part of the work.
        await Letters.ParkUnderSubstituteAsync(message, reason, lifetime.Aborting);
        return true;
    }

    private async Task SubstituteAsync(
        ConsumedMessage message, RunnerEvent why, Exception? error, Func<Task<string>> park,
        CancellationToken waiting)
    {
        var substitute = await lifetime.PersistAsync(park, waiting);
        InboxTrace.CountDead(service.Name, willBeRetried: false);
        service.Log.Report(why, error, why == RunnerEvent.ParkedBehindAttempt ? message.Id : substitute);
    }
}
