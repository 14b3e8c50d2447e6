using Microsoft.Extensions.Options;
using Npgsql;

namespace IdemInbox;

/// <summary>The methods of <see cref="Inbox"/>, bound to a data source and the configured schema.</summary>
public sealed class IdemInboxClient(NpgsqlDataSource database, IOptions<IdemInboxOptions> options)
{
    private readonly string? schema = options.Value.Schema;
    private readonly TimeSpan publishTimeout = options.Value.PublishTimeout;

    /// <inheritdoc cref="Inbox.ProcessAsync(NpgsqlDataSource, Claim, Func{NpgsqlConnection, Task}, CancellationToken)"/>
    public Task<Outcome> ProcessAsync(
        Claim claim, Func<NpgsqlConnection, Task> work, CancellationToken cancellation = default) =>
        database.ProcessAsync(InSchema(claim), work, cancellation);

    /// <inheritdoc cref="Inbox.ProcessAtOnceAsync"/>
    public Task<Outcome> ProcessAtOnceAsync(
        Claim claim, IEnumerable<NpgsqlBatchCommand> work, CancellationToken cancellation = default) =>
        database.ProcessAtOnceAsync(InSchema(claim), work, cancellation);

    /// <inheritdoc cref="Inbox.ProcessBatchAsync"/>
    public Task<IReadOnlyList<ClaimResult>> ProcessBatchAsync(
        IReadOnlyList<Claim> claims, Func<NpgsqlConnection, int, Task> work,
        CancellationToken cancellation = default) =>
        database.ProcessBatchAsync([.. claims.Select(InSchema)], work, cancellation);

    /// <inheritdoc cref="Inbox.ActAsync"/>
    public Task<Outcome> ActAsync(
        Claim claim, Func<Task> act, Func<Task<bool>>? wasDone, TimeSpan? lease = null,
        CancellationToken cancellation = default) =>
        database.ActAsync(InSchema(claim), act, wasDone, lease, cancellation);

    /// <inheritdoc cref="Inbox.DeadLetterAsync"/>
    public Task<bool> DeadLetterAsync(
        Claim claim, string reason, string? payload = null, CancellationToken cancellation = default) =>
        database.DeadLetterAsync(InSchema(claim), reason, payload, cancellation);

    /// <inheritdoc cref="Inbox.ProcessPositionAsync(NpgsqlDataSource, PositionClaim, Func{NpgsqlConnection, Task}, CancellationToken)"/>
    public Task<Outcome> ProcessPositionAsync(
        PositionClaim claim, Func<NpgsqlConnection, Task> work, CancellationToken cancellation = default) =>
        database.ProcessPositionAsync(InSchema(claim), work, cancellation);

    /// <inheritdoc cref="Inbox.ProcessPositionAtOnceAsync"/>
    public Task<Outcome> ProcessPositionAtOnceAsync(
        PositionClaim claim, IEnumerable<NpgsqlBatchCommand> work, CancellationToken cancellation = default) =>
        database.ProcessPositionAtOnceAsync(InSchema(claim), work, cancellation);

    /// <inheritdoc cref="Inbox.ProcessPositionsAsync"/>
    public Task<IReadOnlyList<Outcome>> ProcessPositionsAsync(
        IReadOnlyList<PositionClaim> claims, Func<NpgsqlConnection, int, Task> work,
        CancellationToken cancellation = default) =>
        database.ProcessPositionsAsync([.. claims.Select(InSchema)], work, cancellation);

    /// <inheritdoc cref="Inbox.GetPositionAsync"/>
    public Task<long?> GetPositionAsync(
        string stream, string consumer, CancellationToken cancellation = default) =>
        database.GetPositionAsync(stream, consumer, schema, cancellation);

    /// <inheritdoc cref="Inbox.DeadLetterPositionAsync"/>
    public Task<Outcome> DeadLetterPositionAsync(
        PositionClaim claim, string reason, string? payload = null, CancellationToken cancellation = default) =>
        database.DeadLetterPositionAsync(InSchema(claim), reason, payload, cancellation);

    /// <summary>Processes a message once, and publishes what its work sends after the commit.</summary>
    public Task<Outcome> ProcessAsync(
        Claim claim, Func<NpgsqlConnection, ClaimOutbox, Task> work, UnsentMessagePublisher publish,
        CancellationToken cancellation = default) =>
        database.ProcessAsync(InSchema(claim), work, publish, cancellation);

    /// <summary>Processes a position once, and publishes what its work sends after the commit.</summary>
    public Task<Outcome> ProcessPositionAsync(
        PositionClaim claim, Func<NpgsqlConnection, ClaimOutbox, Task> work, UnsentMessagePublisher publish,
        CancellationToken cancellation = default) =>
        database.ProcessPositionAsync(InSchema(claim), work, publish, cancellation);

    /// <inheritdoc cref="Inbox.SweepAsync"/>
    public Task<int> SweepAsync(
        string consumer, UnsentMessagePublisher publish, TimeSpan olderThan, CancellationToken cancellation = default) =>
        Inbox.SweepWithAsync(database, consumer,
            new() { Publisher = publish, SweepAfter = olderThan, Schema = schema, PublishTimeout = publishTimeout }, cancellation);

    private Claim InSchema(Claim claim) => claim with { Schema = claim.Schema ?? schema };

    private PositionClaim InSchema(PositionClaim claim) => claim with { Schema = claim.Schema ?? schema };
}
