// Outbox storage on idem_inbox, for NServiceBus 7 with SQL Persistence. Copy this file, add the IdemInbox package,
// and call UseIdemInbox() instead of EnableOutbox(). The consumer is named after the endpoint.
// Pass the inbox's schema if it is not on the search path.
//
// SQL Persistence still opens the transaction, so handlers and sagas share it as before.
using Npgsql;
using NServiceBus;
using NServiceBus.Configuration.AdvancedExtensibility;
using NServiceBus.Extensibility;
using NServiceBus.Features;
using NServiceBus.ObjectBuilder;
using NServiceBus.Outbox;
using NServiceBus.Persistence;
using IncomingMessage = NServiceBus.Transport.IncomingMessage;
using JsonSerializer = System.Text.Json.JsonSerializer;

namespace IdemInbox;

public static class IdemInboxConfiguration
{
    public static void UseIdemInbox(
        this EndpointConfiguration endpoint, NpgsqlDataSource database, string? schema = null)
    {
        endpoint.EnableOutbox().DisableCleanup();
        endpoint.GetSettings().Set<InboxLocation>(new InboxLocation(database, schema));
        endpoint.EnableFeature<IdemInboxFeature>();
        endpoint.Recoverability().AddUnrecoverableException<LostClaimException>();
    }
}

// What the handler wrote afterwards may have committed, so the message goes to the error queue without a retry.
public sealed class LostClaimException(string messageId)
    : Exception($"A handler of message {messageId} has ended the transaction that held its claim.");

sealed record InboxLocation(NpgsqlDataSource Database, string? Schema);

public sealed class IdemInboxFeature : Feature
{
    // A singleton takes precedence over the storage that SQL Persistence has registered.
    public IdemInboxFeature() => DependsOn("SqlOutboxFeature");

    protected override void Setup(FeatureConfigurationContext context) => context.Container.RegisterSingleton<IOutboxStorage>(
        new IdemInboxStorage(context.Settings.EndpointName(), context.Settings.Get<InboxLocation>()));
}

sealed class IdemInboxStorage(string consumer, InboxLocation inbox) : IOutboxStorage
{
    IOutboxStorage? sql;
    ISynchronizedStorageAdapter? sessions;

    // Null means that the message is new. It is claimed already here, so a concurrent copy waits and runs no handler.
    public async Task<OutboxMessage?> Get(string messageId, ContextBag context)
    {
        // Decoding replaces invalid bytes with U+FFFD, which would make different ids equal.
        if (messageId.Contains('\uFFFD'))
            throw new InvalidDataException("The message id is not valid text.");
        var content = Convert.ToBase64String(context.Get<IncomingMessage>().Body);
        var claim = new Claim(messageId, consumer, content) { Schema = inbox.Schema };
        sql ??= context.Get<IBuilder>().BuildAll<IOutboxStorage>().First(other => other != this);
        sessions ??= context.Get<IBuilder>().Build<ISynchronizedStorageAdapter>();
        var transaction = await sql.BeginTransaction(context);
        Outcome? outcome = null;
        try
        {
            var connection = (NpgsqlConnection)(await sessions.TryAdapt(transaction, context)).SqlPersistenceSession().Connection;
            var delivery = new Delivery(claim, transaction, connection, []);
            context.Set(delivery);
            outcome = await connection.ClaimAsync(claim);
            if (outcome == Outcome.Claimed)
                return null;
            await transaction.Commit();     // keeps the record of a mismatch
            if (outcome == Outcome.Mismatch)
                throw new InvalidDataException($"Message {messageId} was received before with different content.");
            if (outcome != Outcome.Duplicate)
                throw new InvalidOperationException($"Message {messageId} cannot be processed now: {outcome}.");
            var unsent = await new ClaimOutbox(connection, claim).GetUnsentAsync();
            delivery.Stored.AddRange(unsent.Select(message => message.Id));
            return new(messageId, [.. unsent.Select(ToOperation)]);
        }
        finally
        {
            if (outcome != Outcome.Claimed)
                transaction.Dispose();
        }
    }

    public Task<OutboxTransaction> BeginTransaction(ContextBag context) => Task.FromResult(context.Get<Delivery>().Transaction);

    public async Task Store(OutboxMessage message, OutboxTransaction transaction, ContextBag context)
    {
        var delivery = context.Get<Delivery>();
        // First, because without a claim, sending would fail with an error that is retried.
        var prefix = inbox.Schema is null ? "" : new NpgsqlCommandBuilder().QuoteIdentifier(inbox.Schema) + ".";
        await using var complete = new NpgsqlCommand($"SELECT {prefix}idem_complete($1, $2)", delivery.Connection)
        {
            Parameters = { new() { Value = message.MessageId }, new() { Value = consumer } },
        };
        try
        {
            await complete.ExecuteNonQueryAsync();
        }
        catch (PostgresException error) when (error.SqlState == PostgresErrorCodes.NoDataFound)
        {
            throw new LostClaimException(message.MessageId);
        }
        var outbox = new ClaimOutbox(delivery.Connection, delivery.Claim);
        foreach (var operation in message.TransportOperations)
            delivery.Stored.Add(await outbox.SendAsync(
                operation.Options.GetValueOrDefault("Destination") ?? operation.Options["EventType"], operation.Body,
                JsonSerializer.Serialize(new Envelope(operation.MessageId, operation.Options, operation.Headers))));
    }

    public async Task SetAsDispatched(string messageId, ContextBag context)
    {
        var delivery = context.Get<Delivery>();
        if (delivery.Stored.Count == 0)
            return;
        await using var connection = await inbox.Database.OpenConnectionAsync();
        await new ClaimOutbox(connection, delivery.Claim).MarkSentAsync(delivery.Stored);
    }

    static TransportOperation ToOperation(UnsentMessage message)
    {
        var envelope = JsonSerializer.Deserialize<Envelope>(message.Headers!)!;
        return new(envelope.MessageId, envelope.Options, message.Body, envelope.Headers);
    }

    sealed record Delivery(Claim Claim, OutboxTransaction Transaction, NpgsqlConnection Connection, List<Guid> Stored);

    sealed record Envelope(string MessageId, Dictionary<string, string> Options, Dictionary<string, string> Headers);
}
