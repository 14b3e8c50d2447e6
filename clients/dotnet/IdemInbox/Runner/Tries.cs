namespace IdemInbox;

// What becomes of a message that has a slot, whether it comes from a source or from the retry loop.
internal sealed class Tries(
    Func<PendingMessage, HandlerTransaction> transactionFor, LetterStore letters, Outbox outbox,
    Lifetime lifetime, RunnerLog log)
{
    private const int ConflictRetries = 20;

    // Returns once the message is processed or stored.
    public async Task RunAsync(PendingMessage pending, CancellationToken waiting)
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
                    InboxTrace.Count(pending.Consumer, Verdict.Ack);
                    if (pending.Outcome == Outcome.Duplicate || pending.HasUsedOutbox)
                        await outbox.PublishAsync(pending);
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
                    await lifetime.PauseAsync(error, waiting);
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
            using (var trace = InboxTrace.Start(pending))
                try
                {
                    await transactionFor(pending).RunAsync(lifetime.Aborting);
                    trace.Record(pending.Outcome!.Value);
                    return null;
                }
                catch (Exception error)
                {
                    lifetime.Aborting.ThrowIfCancellationRequested();
                    trace.Fail(error);
                    if (!error.IsConflict() || conflicts > ConflictRetries)
                        return error;
                }
            await Task.Delay(Random.Shared.Next(1 << Math.Min(conflicts, 8)), lifetime.Aborting);
        }
    }

    // Without an error, the message is a mismatch.
    private async Task StoreAsync(
        PendingMessage pending, Exception? error, CancellationToken waiting)
    {
        var (id, retry) = (pending.Message.Id, error != null && error.Kind() != ErrorKind.Invalid);
        var stored = await lifetime.PersistAsync(async () => pending.IsLetter
            ? await letters.FailAgainAsync(
                id, error!.Describe(), retry, error!.Delay(), lifetime.Aborting)
            : (await letters.StoreAsync(pending, error, lifetime.Aborting)).Verdict == Verdict.Dead,
            waiting);
        InboxTrace.Count(pending.Consumer, stored ? Verdict.Dead : Verdict.Ack);
        var happened = (stored, error) switch
        {
            (false, _) => RunnerEvent.ProcessedDespiteError,
            (_, null) => RunnerEvent.Mismatch,
            _ when retry && !pending.IsLastTry => RunnerEvent.WillRetry,
            _ => RunnerEvent.Parked,
        };
        log.Report(happened, error, id);
        if (!stored)
            await outbox.PublishAsync(pending);    // this commit or another copy's has succeeded
    }

    // The id belongs to a side effect whose outcome is unknown. Waiting for an operator to settle
    // that would take a slot for good.
    private async Task ParkBehindAttemptAsync(PendingMessage pending, CancellationToken waiting)
    {
        var why = RunnerEvent.ParkedBehindAttempt.Describe().Text;
        await lifetime.PersistAsync(
            () => letters.ParkUnderSubstituteAsync(pending.Message, why, lifetime.Aborting), waiting);
        InboxTrace.Count(pending.Consumer, Verdict.Dead);
        log.Report(RunnerEvent.ParkedBehindAttempt, null, pending.Message.Id);
    }
}
