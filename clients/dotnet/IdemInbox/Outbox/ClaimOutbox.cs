using System.Runtime.CompilerServices;
using System.Text;
using Npgsql;

namespace IdemInbox;

/// <summary>
/// The outgoing messages of one claim. ProcessAsync provides one; create your own in a batch or in a
/// transaction that you commit yourself.
/// </summary>
public sealed class ClaimOutbox
{
    private static readonly UTF8Encoding StrictUtf8 = new(encoderShouldEmitUTF8Identifier: false, throwOnInvalidBytes: true);

    private readonly NpgsqlConnection connection;
    private readonly IClaim claim;

    /// <summary>For a message.</summary>
    public ClaimOutbox(NpgsqlConnection connection, Claim claim) : this(connection, (IClaim)claim)
    {
    }

    /// <summary>For a position of a stream.</summary>
    public ClaimOutbox(NpgsqlConnection connection, PositionClaim claim) : this(connection, (IClaim)claim)
    {
    }

    internal ClaimOutbox(NpgsqlConnection connection, IClaim claim) => (this.connection, this.claim) = (connection, claim);

    internal RunningHandler? Handler { get; init; }

    internal LentTransaction? Lent { get; init; }

    /// <summary>Stores a message in the transaction that holds the claim, and returns its id.</summary>
    /// <param name="destination">Whatever the publisher needs to route it.</param>
    /// <param name="body">At most 16 MB.</param>
    /// <param name="headers">A JSON object. For binary values, use <see cref="InboxHeaders.ToJson"/>.</param>
    /// <param name="cancellation">Cancels the statement.</param>
    [OverloadResolutionPriority(1)]   // so that a fourth argument of "default" is the token
    public Task<Guid> SendAsync(
        string destination, ReadOnlyMemory<byte> body, string? headers = null, CancellationToken cancellation = default) =>
        StoreAsync(destination, body, headers, null, cancellation);

    /// <summary>The same with properties, which the publisher gets with the message.</summary>
    public Task<Guid> SendAsync(
        string destination, ReadOnlyMemory<byte> body, string? headers, InboxProperties properties,
        CancellationToken cancellation = default) =>
        StoreAsync(destination, body, headers, properties, cancellation);

    /// <summary>The same with a body that stays null if it is, as that of a Kafka tombstone.</summary>
    public Task<Guid> SendAsync(
        string destination, byte[]? body, string? headers, InboxProperties properties,
        CancellationToken cancellation = default) =>
        body == null
            ? SendWithoutBodyAsync(destination, headers, properties, cancellation)
            : StoreAsync(destination, body, headers, properties, cancellation);

    /// <summary>Like SendAsync, storing the body as UTF-8.</summary>
    public Task<Guid> SendTextAsync(string destination, string body, string? headers = null, CancellationToken cancellation = default) =>
        StoreAsync(destination, StrictUtf8.GetBytes(body), headers, null, cancellation);

    /// <summary>The same with properties, which the publisher gets with the message.</summary>
    public Task<Guid> SendTextAsync(
        string destination, string body, string? headers, InboxProperties properties,
        CancellationToken cancellation = default) =>
        StoreAsync(destination, StrictUtf8.GetBytes(body), headers, properties, cancellation);

    /// <summary>Like SendAsync, with a NULL body; see <see cref="UnsentMessage.HasBody"/>.</summary>
    public Task<Guid> SendWithoutBodyAsync(string destination, string? headers = null, CancellationToken cancellation = default) =>
        StoreAsync(destination, null, headers, null, cancellation);

    /// <summary>The same with properties, which the publisher gets with the message.</summary>
    public Task<Guid> SendWithoutBodyAsync(
        string destination, string? headers, InboxProperties properties,
        CancellationToken cancellation = default) =>
        StoreAsync(destination, null, headers, properties, cancellation);

    /// <summary>
    /// Publishes the committed messages in order, and deletes those that went out. Call it after the commit,
    /// also of a duplicate, and before acknowledging. The publisher's error is recorded, and thrown unless it
    /// parks the message, as an <see cref="InvalidMessageException"/> or the end of the schedule does.
    /// </summary>
    public Task PublishAsync(UnsentMessagePublisher publish, CancellationToken cancellation = default) =>
        new ClaimPublisher(new HeldConnection(connection), claim, publish).RunAsync(cancellation);

    /// <summary>
    /// Returns the committed messages in order, for a framework that publishes them itself. Those that are parked or
    /// for a runner's effect are left out, with those behind them. Those of a stream's earlier positions come first,
    /// about 100 at a time.
    /// </summary>
    public async Task<IReadOnlyList<UnsentMessage>> GetUnsentAsync(CancellationToken cancellation = default) =>
        [.. (await ReadReadyAsync(withEffects: false, cancellation)).TakeWhile(message => !message.IsForEffect)];

    /// <summary>Deletes messages that the broker has confirmed.</summary>
    public Task MarkSentAsync(IEnumerable<Guid> ids) =>
        UnsentMessage.DeleteAsync(new HeldConnection(connection), claim.Schema, [.. ids]);

    /// <summary>
    /// Records why a message was not published. An <see cref="InvalidMessageException"/> or the end of the schedule parks it.
    /// </summary>
    /// <returns>True if it was parked: acknowledge the incoming message. Otherwise have that redelivered.</returns>
    public Task<bool> MarkFailedAsync(Guid id, Exception error) =>
        ClaimPublisher.TryMarkFailedAsync(new HeldConnection(connection), claim, id, error);

    internal Task<List<UnsentMessage>> ReadReadyAsync(bool withEffects, CancellationToken cancellation) =>
        UnsentMessage.ReadAsync(connection, withEffects
            ? UnsentMessage.ReadyWithEffects(Sql.Prefix(claim.Schema), "$1") : $"{Sql.Prefix(claim.Schema)}idem_unsent_ready($1, $2)",
            [Sql.Id(claim.MessageId), Sql.Text(claim.Consumer)], cancellation);

    private async Task<Guid> StoreAsync(
        string destination, ReadOnlyMemory<byte>? body, string? headers, InboxProperties? properties,
        CancellationToken cancellation)
    {
        var (hasKey, isEffect) = (properties?.OrderingKey != null, properties?.IsEffect == true);
        // PublishAsync() would never publish the first kind, and would give the second to the broker.
        if (Handler == null && (hasKey || isEffect))
            throw new InvalidOperationException(
                "Only a runner's handler can set OrderingKey or IsEffect here. Elsewhere, call SendAsync() " +
                "on the transaction's connection or context, and run an InboxRelay for that sender.");
        headers = OutgoingHeaders.Encode(
            destination, headers, properties, Handler?.NextIdempotencyKey(destination, isEffect, properties?.IdName));
        NpgsqlParameter[] parameters =
        [
            Sql.Text(destination), body.HasValue ? Sql.Value(body.Value) : Sql.Bytes(null), Sql.Jsonb(headers),
            Sql.Id(claim.MessageId), Sql.Text(claim.Consumer),
        ];
        var id = await CallSendAsync(parameters, hasKey, cancellation);
        if (hasKey && !isEffect)
            Handler?.CheckTaker(destination);
        Handler?.Sent?.Add(OutgoingHeaders.Decode(
            new(id, destination, body?.ToArray() ?? [], headers, $"{claim.MessageId}") { HasBody = body.HasValue }));
        return id;
    }

    private async Task<Guid> CallSendAsync(NpgsqlParameter[] parameters, bool hasKey, CancellationToken cancellation)
    {
        try
        {
            return Handler == null
                ? (Guid)await connection.CallAsClaimantAsync(
                    $"{Sql.Prefix(claim.Schema)}idem_send($1, $2, $3, $4, $5)", parameters, cancellation)
                : await Handler.SendAsync(connection, parameters, hasKey, cancellation);
        }
        catch (PostgresException error) when (Lent != null && error.SqlState == PostgresErrorCodes.ObjectNotInPrerequisiteState)
        {
            Lent.HasSentWithoutClaim = true;
            throw;
        }
    }
}
