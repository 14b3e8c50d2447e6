using System.ComponentModel;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;
using Microsoft.EntityFrameworkCore;
using Npgsql;
using Wolverine;
using Wolverine.Persistence.Sagas;
using Wolverine.Runtime;

namespace IdemInbox;

/// <summary>
/// Claims a message before its handlers run, and commits their DbContext with the claim. A handler that
/// they call with InvokeAsync() runs in a savepoint of the same transaction.
/// </summary>
[SuppressMessage("Design", "CA1000", Justification = "Wolverine calls these methods by convention.")]
public static class IdemInboxMiddleware<TContext> where TContext : DbContext
{
    private static readonly ConditionalWeakTable<TContext, HandlerScope> Scopes = [];
    private static readonly AsyncLocal<HandlerScope?> Current = new();

    /// <summary>Begins the transaction and claims. Stops at a duplicate, and throws for any other refusal.</summary>
    public static Task<HandlerContinuation> BeforeAsync(
        TContext database, MessageContext context, HandlerServices services, CancellationToken cancellation) =>
        Enter(new(database, context, services.Scope), database, context, cancellation);

    /// <summary>Saves the changes and commits, unless Wolverine's EF Core middleware is about to.</summary>
    public static Task AfterAsync(TContext database, CancellationToken cancellation) => ScopeOf(database).FinishAsync(cancellation);

    /// <summary>For generated code: opens Wolverine's own saga storage in the claim's transaction.</summary>
    [EditorBrowsable(EditorBrowsableState.Never)]
    public static Task<ISagaStorage<TId, TSaga>> OpenSagasAsync<TId, TSaga>(TContext database) where TSaga : Saga =>
        ScopeOf(database).OpenSagasAsync<TId, TSaga>();

    /// <summary>Completes what <see cref="AfterAsync"/> left to Wolverine's EF Core middleware.</summary>
    public static Task AfterCommitAsync(TContext database, CancellationToken cancellation) =>
        ScopeOf(database).CompleteAsync(cancellation);

    /// <summary>Rolls back whatever was not committed.</summary>
    public static async Task FinallyAsync(TContext database)
    {
        if (Scopes.Remove(database, out var scope))
            await scope.DisposeAsync();
    }

    // Not async, or the handler would see neither the new value of Current nor the scope's listener.
    private static Task<HandlerContinuation> Enter(
        HandlerScope scope, TContext database, MessageContext context, CancellationToken cancellation)
    {
        var envelope = context.Envelope!;
        var caller = envelope.Destination == null ? Current.Value : null;
        var claim = ClaimOf(database, envelope);
        scope.Acts = claim == null ? null : new(claim, (NpgsqlConnection)database.Database.GetDbConnection());
        Current.Value = scope;
        Scopes.AddOrUpdate(database, scope);
        return BeginAsync();

        async Task<HandlerContinuation> BeginAsync()
        {
            try
            {
                return await scope.BeginAsync(claim, caller, cancellation) switch
                {
                    Outcome.Claimed => scope.Continue(),
                    Outcome.Duplicate => HandlerContinuation.Stop,
                    var outcome => throw ClaimTransaction.Refused(envelope.Id, outcome),
                };
            }
            catch
            {
                await FinallyAsync(database);   // Wolverine calls it only once BeforeAsync() has returned
                throw;
            }
        }
    }

    private static HandlerScope ScopeOf(TContext database) => Scopes.TryGetValue(database, out var scope)
        ? scope : throw new InvalidOperationException("BeforeAsync() was not called with this DbContext.");

    // Null for a message from this process, which no broker redelivers.
    private static Claim? ClaimOf(TContext database, Envelope envelope)
    {
        if (envelope.Destination is null or { Scheme: "local" })
            return null;
        var id = SenderIds.Of(envelope) ?? throw new InvalidDataException(
            "The message has no id. Have its sender set one that is the same in every copy, or set Envelope.Id in a mapper of your own.");
        var options = InboxOfDbContext.OptionsOf(database);
        var consumer = BusConsumers.Of(options).NameOf(envelope.Destination);
        return new(id, consumer, Convert.ToBase64String(envelope.Data!)) { Schema = options?.Schema };
    }
}
