using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;
using Microsoft.EntityFrameworkCore;
using Wolverine;

namespace IdemInbox;

/// <summary>Claims a message before its handlers run, and commits their DbContext with the claim.</summary>
[SuppressMessage("Design", "CA1000", Justification = "Wolverine calls these methods by convention.")]
public static class IdemInboxMiddleware<TContext> where TContext : DbContext
{
    private static readonly ConditionalWeakTable<TContext, Delivery> Deliveries = [];

    /// <summary>Begins the transaction and claims. Stops at a duplicate, and throws for any other refusal.</summary>
    public static async Task<HandlerContinuation> BeforeAsync(
        TContext database, Envelope envelope, CancellationToken cancellation)
    {
        var claim = ClaimOf(database, envelope);
        var transaction = await ContextTransaction.BeginAsync(database, cancellation);
        var trace = claim == null ? null : InboxTrace.Start(claim);
        Deliveries.AddOrUpdate(database, new(transaction, trace));
        try
        {
            var outcome = claim == null ? Outcome.Claimed : await transaction.ClaimAsync(claim, cancellation);
            if (outcome == Outcome.Claimed)
                return HandlerContinuation.Continue;
            await transaction.CommitAsync(cancellation);    // keeps the record of a mismatch
            trace?.Record(outcome);
            return outcome == Outcome.Duplicate
                ? HandlerContinuation.Stop : throw ClaimTransaction.Refused(envelope.Id, outcome);
        }
        catch
        {
            await FinallyAsync(database);   // Wolverine calls it only once this method has returned
            throw;
        }
    }

    /// <summary>Saves the changes and commits.</summary>
    public static async Task AfterAsync(TContext database, CancellationToken cancellation)
    {
        if (!Deliveries.TryGetValue(database, out var delivery))
            throw new InvalidOperationException("BeforeAsync() was not called with this DbContext.");
        await delivery.Transaction.SaveAsync(cancellation);
        await delivery.Transaction.CommitAsync(cancellation);
        delivery.Trace?.Record(Outcome.Claimed);
        await FinallyAsync(database);
    }

    /// <summary>Rolls back whatever was not committed.</summary>
    public static async Task FinallyAsync(TContext database)
    {
        if (!Deliveries.Remove(database, out var delivery))
            return;
        delivery.Trace?.Dispose();
        await delivery.Transaction.DisposeAsync();
    }

    // Null for a message from this process, which no broker redelivers.
    private static Claim? ClaimOf(TContext database, Envelope envelope)
    {
        if (envelope.Destination is null or { Scheme: "local" })
            return null;
        if (envelope.Id == Guid.Empty)
            throw new InvalidDataException("The message has no id.");
        var options = InboxOfDbContext.OptionsOf(database);
        var consumer = options?.ConsumerPrefix + envelope.Destination.Segments[^1];
        return new(envelope.Id, consumer, Convert.ToBase64String(envelope.Data!)) { Schema = options?.Schema };
    }

    private sealed record Delivery(ContextTransaction Transaction, InboxTrace? Trace);
}
