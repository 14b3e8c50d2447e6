using System.Collections.Concurrent;
using Microsoft.EntityFrameworkCore;
using Microsoft.EntityFrameworkCore.Storage;
using Microsoft.Extensions.Logging;
using Npgsql;
using Wolverine;
using Wolverine.Configuration;
using Wolverine.Persistence.Durability;
using Wolverine.Runtime;
using Wolverine.Transports.Sending;

namespace IdemInbox;

// A handler's messages for durable endpoints. Wolverine stores them with the work only under its EF Core middleware,
// which skips a handler that takes no DbContext. Otherwise it stores them after the commit, which a crash prevents.
internal sealed partial class OutgoingEnvelopes(MessageContext messages)
{
    private static readonly ConcurrentDictionary<string, bool> Warned = [];

    private readonly HashSet<Envelope> stored = new(ReferenceEqualityComparer.Instance);

    private MessageContext Messages => messages;

    // A message that a crash just after the commit would lose.
    public Envelope? AtRisk => messages.Outstanding.FirstOrDefault(envelope => MustBeStored(envelope) && !IsDurable(envelope));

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
        if (messages.Envelope is { Destination.Scheme: not "local" } incoming && Warned.TryAdd($"{incoming.MessageType}", true))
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

    // The redelivery after a crash is a duplicate, so a message that is only in memory at the commit would be lost.
    public void RequireDurable()
    {
        if (AtRisk is { } envelope)
            throw Unstorable(envelope, !CanBeDurable(envelope)
                ? "That endpoint has no durable mode, so send to it from the handler of a durable local queue."
                : messages.Storage is NullMessageStore
                    ? "Give Wolverine a message store in the claim's database." : "Call UseDurableOutbox() on that endpoint.");
    }

    public async Task BeforeCommitAsync(DbContext database, bool hasClaim)
    {
        if (hasClaim)
            RequireDurable();
        if (Outbox != null || messages.Storage is NullMessageStore || Unstored() is not [_, ..] unstored)
            return;
        if (await StoreInAsync(database) is { } store
            && WolverineInternals.OutboxIn(database.Database.CurrentTransaction!.GetDbTransaction(), store) is { } outbox)
            await StoreAsync(outbox);
        else if (hasClaim && unstored.Find(MustBeStored) is { } envelope)
            throw Unstorable(envelope, $"Give Wolverine's message store and {database.GetType().Name} the same connection string" +
                (SafeEndpoints.IsInProcess(envelope.Destination) ? ", or accept that by calling BufferedInMemory() on the queue." : "."));
    }

    // Returns the message's store if the context's transaction can write to it.
    public async Task<IMessageStore?> StoreInAsync(DbContext database)
    {
        var store = messages.Storage is MultiTenantedMessageStore tenants ? await tenants.GetDatabaseAsync(messages.TenantId) : messages.Storage;
        return IsReachable(store, database, messages.Runtime) ? store : null;
    }

    // A context that maps Wolverine's tables may reach the same database by another way, such as a pooler.
    public static bool IsReachable(IMessageStore store, DbContext database, IWolverineRuntime runtime)
    {
        if (WolverineInternals.DataSourceOf(store) is not { ConnectionString: var settings })
            return false;
        var (theirs, ours) = (new NpgsqlConnectionStringBuilder(settings),
            new NpgsqlConnectionStringBuilder(database.Database.GetDbConnection().ConnectionString));
        return (theirs.Host, theirs.Port, theirs.Database, theirs.Username) == (ours.Host, ours.Port, ours.Database, ours.Username)
            || (theirs.Database == ours.Database && database.Model.FindAnnotation("WolverineEnabled") != null
                && !runtime.Stores.HasAncillaryStoreFor(database.GetType()));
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

    private static InvalidOperationException Unstorable(Envelope envelope, string remedy) => new(
        $"The handler sends {envelope.MessageType} to {envelope.Destination}, which cannot be stored with the claim, " +
        $"so a crash could lose it. {remedy}");

    // The sender chooses a reply's address, so a reply is stored if it can be, and never refused.
    // SignalR's replies go to the listener's own address.
    private bool MustBeStored(Envelope envelope) =>
        !envelope.IsResponse && envelope.Destination != messages.Envelope?.ReplyUri && (SafeEndpoints.IsInProcess(envelope.Destination)
            ? IsDurable(envelope) && SafeEndpoints.IsMadeDurable(AgentOf(envelope).Endpoint, messages.Runtime)
            : envelope.Destination != messages.Envelope?.Destination || CanBeDurable(envelope));

    private ISendingAgent AgentOf(Envelope envelope) => messages.Runtime.Endpoints.GetOrBuildSendingAgent(envelope.Destination!);

    private bool CanBeDurable(Envelope envelope) => AgentOf(envelope).Endpoint.SupportsMode(EndpointMode.Durable);

    private bool IsDurable(Envelope envelope) => messages.Storage is not NullMessageStore && AgentOf(envelope).IsDurable;

    private List<Envelope> Unstored() => [.. messages.Outstanding.Where(envelope => !stored.Contains(envelope) && IsDurable(envelope))];

    private async Task StoreAsync(IEnvelopeTransaction outbox)
    {
        foreach (var envelope in Unstored())
        {
            await outbox.PersistAsync(envelope);
            stored.Add(envelope);
        }
    }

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
