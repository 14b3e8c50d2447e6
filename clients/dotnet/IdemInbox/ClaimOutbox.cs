using Npgsql;

namespace IdemInbox;

/// <summary>
/// The outgoing messages of one claim. ProcessAsync provides one; create your own in a batch or in a
/// transaction that you commit yourself.
/// </summary>
public sealed class ClaimOutbox
{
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

    /// <summary>Stores a message in the transaction that holds the claim, and returns its id.</summary>
    /// <param name="destination">Whatever the publisher needs to route it.</param>
    /// <param name="body">At most 16 MB.</param>
    /// <param name="headers">A JSON object.</param>
    /// <param name="cancellation">Cancels the statement.</param>
    public async Task<Guid> SendAsync(
        string destination, ReadOnlyMemory<byte> body, string? headers = null, CancellationToken cancellation = default) =>
        (Guid)(await connection.ScalarAsync($"SELECT {Sql.Prefix(claim.Schema)}idem_send($1, $2, $3, $4, $5)",
            [Sql.Text(destination), Sql.Value(body), Sql.Jsonb(headers), Sql.Value(claim.MessageId), Sql.Text(claim.Consumer)],
            cancellation))!;

    /// <summary>
    /// Publishes the committed messages in order, and deletes those that went out. Call it after the commit,
    /// also of a duplicate, and before acknowledging.
    /// </summary>
    public async Task PublishAsync(UnsentMessagePublisher publish, CancellationToken cancellation = default)
    {
        var published = new List<Guid>();
        try
        {
            foreach (var message in await GetUnsentAsync(cancellation))
            {
                await publish(message, cancellation);
                published.Add(message.Id);
            }
        }
        finally
        {
            await MarkSentAsync(published);
        }
    }

    /// <summary>Returns the committed messages in order, for a framework that publishes them itself.</summary>
    public async Task<IReadOnlyList<UnsentMessage>> GetUnsentAsync(CancellationToken cancellation = default)
    {
        try
        {
            return await UnsentMessage.ReadAsync(connection, $"{Sql.Prefix(claim.Schema)}idem_unsent($1, $2)",
                [Sql.Value(claim.MessageId), Sql.Text(claim.Consumer)], cancellation);
        }
        catch (PostgresException error) when (error.SqlState == PostgresErrorCodes.UndefinedFunction)
        {
            return [];      // the database is still at 1.1, so nothing can have been stored
        }
    }

    /// <summary>Deletes messages that the broker has confirmed.</summary>
    public Task MarkSentAsync(IEnumerable<Guid> ids) => UnsentMessage.DeleteAsync(connection, claim.Schema, [.. ids]);
}
