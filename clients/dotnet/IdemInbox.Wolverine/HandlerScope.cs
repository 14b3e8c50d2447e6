using Microsoft.EntityFrameworkCore;
using Wolverine.Configuration;
using Wolverine.Persistence.Durability;
using Wolverine.Runtime;

namespace IdemInbox;

// One run of a handler: in a transaction of its own, or in that of the handler that invoked it.
internal sealed class HandlerScope(DbContext database, MessageContext? messages) : IAsyncDisposable
{
    // Invoked handlers share one connection, so they take turns.
    private readonly SemaphoreSlim turn = new(1);
    private bool closed;

    private ContextTransaction? own;
    private InboxTrace? trace;
    private HandlerScope? caller;
    private BorrowedTransaction? borrowed;

    private DbContext Database => database;

    private MessageContext? Messages => messages;

    // Wolverine's EF Core middleware then collects domain events, saves and commits, after FinishAsync().
    // The property is read by name, because WolverineFx.EntityFrameworkCore is optional.
    private bool IsInWolverinesOutbox =>
        messages?.Transaction is { } outbox and not MessageContext && outbox.GetType().GetProperty("DbContext")?.GetValue(outbox) == database;

    public async Task<Outcome> BeginAsync(Claim? claim, HandlerScope? invokedBy, CancellationToken cancellation)
    {
        if (messages != null && invokedBy != null && await JoinAsync(invokedBy, cancellation))
            return Outcome.Claimed;
        own = await ContextTransaction.BeginAsync(database, cancellation);
        if (claim == null)
            return Outcome.Claimed;
        trace = InboxTrace.Start(claim);
        var outcome = await own.ClaimAsync(claim, cancellation);
        if (outcome == Outcome.Claimed)
            return outcome;
        await own.CommitAsync(cancellation);    // keeps the record of a mismatch
        return trace.Record(outcome);
    }

    public async Task FinishAsync(CancellationToken cancellation)
    {
        await CloseAsync();
        if (borrowed != null)
            await borrowed.HideAsync();
        else if (IsInWolverinesOutbox)
            await own!.FinishAsync(cancellation);
        else
            await CommitAsync(cancellation);
    }

    public async Task CompleteAsync(CancellationToken cancellation)
    {
        if (borrowed != null)
        {
            await borrowed.CommitAsync(cancellation);
            await HandOverAsync(messages!, caller!.Messages!);
        }
        else if (own != null && database.Database.CurrentTransaction != null)
            await CommitAsync(cancellation);
        else
            trace?.Record(Outcome.Claimed);
    }

    public async ValueTask DisposeAsync()
    {
        await CloseAsync();
        try
        {
            if (borrowed != null)
                await borrowed.DisposeAsync();
            await EndOwnAsync();
        }
        finally
        {
            caller?.turn.Release();
        }
    }

    // Wolverine would send an invoked handler's messages as it returns, before the caller's commit.
    private static async Task HandOverAsync(MessageContext from, MessageContext to)
    {
        if (from.Transaction is MessageContext && to.Transaction is { } outbox and not MessageContext)
            foreach (var envelope in from.Outstanding)
                if (from.Runtime.Endpoints.EndpointFor(envelope.Destination!)?.Mode == EndpointMode.Durable)
                    await outbox.PersistAsync(envelope);
        from.EnlistInOutbox(from);
        await from.EnlistInOutboxAsync(to);     // copies them
        await from.ClearAllAsync();
    }

    private async Task<bool> JoinAsync(HandlerScope other, CancellationToken cancellation)
    {
        await other.turn.WaitAsync(cancellation);
        caller = other;
        if (!other.closed && other.Messages != null && BorrowedTransaction.CanShare(other.Database, database))
        {
            borrowed = new(database);
            await borrowed.BeginAsync(other.Database, cancellation);
            return true;
        }
        caller = null;
        other.turn.Release();
        return false;
    }

    // Waits for an invoked handler that is still running. Later ones get their own transactions.
    private async Task CloseAsync()
    {
        await turn.WaitAsync();
        closed = true;
        turn.Release();
    }

    private async Task CommitAsync(CancellationToken cancellation)
    {
        await own!.SaveAsync(cancellation);
        await own.CommitAsync(cancellation);
        trace?.Record(Outcome.Claimed);
        await EndOwnAsync();
    }

    private ValueTask EndOwnAsync()
    {
        var transaction = own;
        trace?.Dispose();
        (own, trace) = (null, null);
        return transaction?.DisposeAsync() ?? default;
    }
}
