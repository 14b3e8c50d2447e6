using System.Collections.Concurrent;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.Logging;
using Npgsql;
using Wolverine;
using Wolverine.Persistence.Durability;
using Wolverine.Runtime;

namespace IdemInbox;

// A handler's messages for durable endpoints. Wolverine stores them with the work only under its EF Core middleware,
// which skips a handler that takes no DbContext. Otherwise it stores them after the commit, which a crash prevents.
internal sealed partial class OutgoingEnvelopes(MessageContext messages)
{
    private static readonly ConcurrentDictionary<string, bool> Warned = [];

    private readonly HashSet<Envelope> stored = new(ReferenceEqualityComparer.Instance);

    private MessageContext Messages => messages;

    // Without an outbox, a context is its own transaction.
    private IEnvelopeTransaction? Outbox => messages.Transaction is MessageContext ? null : messages.Transaction;

    // Wolverine's EF Core middleware collects domain events, saves and commits.
    public object? SavedContext => WolverineInternals.ContextOf(Outbox);

    public bool AreInOutboxOf(DbContext database) => SavedContext == database;

    // Wolverine's own saga storage has a connection to itself.
    public bool AreInSagaStorage => WolverineInternals.IsPlainTransaction(Outbox);

    // Wolverine commits another DbContext, a Marten session or its saga storage, which cannot share the claim's transaction.
    public bool AreInAnotherOutbox(DbContext database)
    {
        if (Outbox == null || AreInOutboxOf(database))
            return false;
        if (messages.Envelope is { Destination.Scheme: not "local" } incoming && Warned.TryAdd($"message {incoming.MessageType}", true))
            LogOtherTransaction(messages.Runtime.Logger, incoming.MessageType, database.GetType().Name);
        return true;
    }

    // Wolverine would send an invoked handler's messages as it returns, before the caller's commit.
    public async Task HandOverAsync(OutgoingEnvelopes caller)
    {
        if (Outbox == null && caller.Outbox != null)
            await StoreAsync(caller.Outbox);
        caller.stored.UnionWith(Outbox == null ? stored : messages.Outstanding);
        messages.EnlistInOutbox(messages);
        await messages.EnlistInOutboxAsync(caller.Messages);    // copies them
        await messages.ClearAllAsync();
    }

    public async Task BeforeCommitAsync(DbContext database)
    {
        if (Outbox != null || messages.Storage is NullMessageStore || Unstored().Count == 0)
            return;
        if (HoldsTheStore(database) && WolverineInternals.OutboxIn(
                database.Database.CurrentTransaction!.GetDbTransaction(), messages.Storage) is { } outbox)
            await StoreAsync(outbox);
        else if (Warned.TryAdd($"context {database.GetType()}", true))
            LogElsewhere(messages.Runtime.Logger, database.GetType().Name);
    }

    // Outside an outbox, Wolverine would store each message again as it sends it, fail, and discard it.
    public async Task AfterCommitAsync()
    {
        if (Outbox != null || stored.Count == 0)
            return;
        var outbox = new StoreAtOnce(messages.Storage);
        await StoreAsync(outbox);
        messages.EnlistInOutbox(outbox);
    }

    private List<Envelope> Unstored() => [.. messages.Outstanding.Where(envelope =>
        !stored.Contains(envelope) && messages.Runtime.Endpoints.GetOrBuildSendingAgent(envelope.Destination!).IsDurable)];

    private async Task StoreAsync(IEnvelopeTransaction outbox)
    {
        foreach (var envelope in Unstored())
        {
            await outbox.PersistAsync(envelope);
            stored.Add(envelope);
        }
    }

    // A context that maps Wolverine's tables may reach the same database by another way, such as a pooler.
    private bool HoldsTheStore(DbContext database)
    {
        if (WolverineInternals.DataSourceOf(messages.Storage) is not { ConnectionString: var store })
            return false;
        var (theirs, ours) = (new NpgsqlConnectionStringBuilder(store),
            new NpgsqlConnectionStringBuilder(database.Database.GetDbConnection().ConnectionString));
        return (theirs.Host, theirs.Port, theirs.Database, theirs.Username) == (ours.Host, ours.Port, ours.Database, ours.Username)
            || (theirs.Database == ours.Database && database.Model.FindAnnotation("WolverineEnabled") != null
                && !messages.Runtime.Stores.HasAncillaryStoreFor(database.GetType()));
    }

    [LoggerMessage(LogLevel.Warning, "Wolverine stores outgoing messages after their claim commits, so a crash can lose them. " +
        "Give its message store and {Context} the same connection string")]
    private static partial void LogElsewhere(ILogger log, string context);

    [LoggerMessage(LogLevel.Warning,
        "The handler of {MessageType} commits outside its claim's transaction, so a crash can repeat its work. Let it work on {Context}")]
    private static partial void LogOtherTransaction(ILogger log, string? messageType, string context);

    // For what is sent after the commit.
    private sealed class StoreAtOnce(IMessageStore store) : IEnvelopeTransaction
    {
        public Task PersistOutgoingAsync(Envelope envelope) => store.Outbox.StoreOutgoingAsync(envelope, envelope.OwnerId);

        public Task PersistOutgoingAsync(Envelope[] envelopes) => Task.WhenAll(envelopes.Select(PersistOutgoingAsync));

        public Task PersistIncomingAsync(Envelope envelope) => store.Inbox.StoreIncomingAsync(envelope);

        public Task<bool> TryMakeEagerIdempotencyCheckAsync(Envelope envelope, DurabilitySettings settings, CancellationToken cancellation) =>
            Task.FromResult(true);

        public ValueTask RollbackAsync() => default;
    }
}
