namespace IdemInbox;

internal enum TryEnd
{
    Processed,
    Stored,
    OutOfOrder,     // neither: its key has an earlier letter
    OutOfTime,      // only for a letter: RunDueAsync() would end before its handler might
}

// What becomes of a message that has a slot, whether it comes from a source or from the retry loop.
internal sealed class Tries(Service service, Storing storing, HandlerOutbox outbox)
{
    private const int ConflictRetries = 20;

    // A letter that was taken just in time is still tried.
    private static readonly TimeSpan TimeToTake = TimeSpan.FromSeconds(1);

    private readonly Lifetime lifetime = service.Lifetime;

    // A key's next message can be claimed as soon as a letter has committed, but must not publish
    // before it. So a letter has its place here throughout its try. It waits before its claim, or else
    // one slow publish would let a whole line commit and fill the slots.
    private readonly Lanes publishing = new();

    public async Task<TryEnd> RunAsync(PendingMessage pending, CancellationToken waiting)
    {
        using var early = publishing.Join(pending.IsLetter ? pending.Key : null);
        await early.WaitAsync(waiting);
        try
        {
            var end = await SettleAsync(pending, waiting);
            if (pending.Handler is { HasSentKeyed: true })
                outbox.WakeDispatcher();
            // Unless this very try has committed, another one may have left messages.
            var hasSentOnlyKeyed = pending.Handler is { HasSentKeyed: true, HasSentUnkeyed: false };
            var mayHaveSent = (pending.HasUsedOutbox && !hasSentOnlyKeyed)
                || pending is not { Outcome: Outcome.Claimed, Error: null };
            if (end == TryEnd.Processed && mayHaveSent)
            {
                using var place = publishing.Join(pending.IsLetter ? null : pending.Key);
                await place.WaitAsync(CancellationToken.None);
                await outbox.PublishAsync(pending);
            }
            return end;
        }
        finally
        {
            service.Health.Forget(pending);
        }
    }

    // One transaction, whose error is thrown rather than stored.
    public async Task<InboxTryResult> RunOnceAsync(PendingMessage pending, CancellationToken cancellation)
    {
        pending.IsTest = true;
        try
        {
            await CommitAsync(pending, cancellation);
        }
        catch (Exception error) when (pending.Outcome == null && error.Kind() == ErrorKind.Invalid)
        {
            if (!pending.FallBackToBytes())
                throw;
            await CommitAsync(pending, cancellation);
        }
        if (pending.Outcome != Outcome.Claimed)
            return new(pending.Outcome!.Value, []);
        var sent = await service.Transactions.UseAsync(
            (connection, token) => new ClaimOutbox(connection, pending).ReadReadyAsync(withEffects: true, token), cancellation);
        // The database returns a message with an ordering key only to a take.
        foreach (var (place, message) in pending.Handler!.Sent!.Index())
            if (message.Properties.OrderingKey != null)
                sent.Insert(Math.Min(place, sent.Count), message);
        return new(Outcome.Claimed, sent);
    }

    private bool IsOutOfTime(PendingMessage pending) =>
        pending.IsLetter && !service.Deadlines.Allow(service.Options.TimeLimit - TimeToTake);

    private async Task<TryEnd> SettleAsync(PendingMessage pending, CancellationToken waiting)
    {
        while (true)
        {
            if (IsOutOfTime(pending))
                return TryEnd.OutOfTime;
            var error = pending.Error = await TryCommitAsync(pending);
            switch (pending.Outcome, error)
            {
                case (Outcome.Claimed or Outcome.Duplicate, null):
                    InboxTrace.Count(pending, Verdict.Ack);
                    return TryEnd.Processed;
                case (Outcome.OutOfOrder, null):
                case (Outcome.Busy, null) when pending.IsLetter:    // held since it was taken
                    return TryEnd.OutOfOrder;
                case (Outcome.NeedsReconciliation, null):
                    await storing.ParkBehindAttemptAsync(pending.Message, waiting);
                    return TryEnd.Stored;
                case (Outcome.Claimed, not null) or (Outcome.Mismatch, null):
                    break;
                case (null, not null) when error.Kind() == ErrorKind.Invalid:
                    if (pending.FallBackToBytes())
                        continue;
                    break;
                case (Outcome.Busy, null):  // held under another message key, perhaps until an operator acts
                    service.Log.Report(RunnerEvent.CopyIsBusy, null, pending.Message.Id);
                    await lifetime.PauseAsync(pending, null, waiting);
                    continue;
                default:
                    // The claim failed, or another process has the message. It is not to blame.
                    await lifetime.PauseAsync(pending, error, waiting);
                    continue;
            }
            return await storing.FailAsync(pending, error, waiting) ? TryEnd.Stored : TryEnd.Processed;
        }
    }

    // Returns the error, if any. A transaction that met a conflict is repeated, after a random
    // pause of up to 2 ms, 4 ms and so on to 256 ms.
    private async Task<Exception?> TryCommitAsync(PendingMessage pending)
    {
        for (var conflicts = 1; ; conflicts++)
        {
            try
            {
                await CommitAsync(pending, lifetime.Aborting);
                return null;
            }
            catch (Exception error)
            {
                lifetime.Aborting.ThrowIfCancellationRequested();
                if (!error.IsConflict() || conflicts > ConflictRetries || IsOutOfTime(pending))
                    return error;
            }
            await Task.Delay(Random.Shared.Next(1 << Math.Min(conflicts, 8)), lifetime.Aborting);
        }
    }

    private async Task CommitAsync(PendingMessage pending, CancellationToken cancellation)
    {
        using var trace = InboxTrace.Continue(pending);
        try
        {
            await new HandlerTransaction(service, pending).RunAsync(cancellation);
            trace.Record(pending.Outcome!.Value);
        }
        catch (Exception error) when (!cancellation.IsCancellationRequested)
        {
            trace.Fail(error);
            throw;
        }
    }
}
