using Npgsql;

namespace IdemInbox;

/// <summary>Sends messages from the application's own transactions, as in a web request.</summary>
public static class InboxSending
{
    /// <summary>
    /// Stores a message that commits or rolls back with the transaction, and returns its id. The
    /// <see cref="InboxRelay"/> with the sender's name publishes it.
    /// </summary>
    /// <param name="transaction">The application's open transaction.</param>
    /// <param name="sender">The relay's name, which is a consumer's name in the inbox.</param>
    /// <param name="destination">A routing key, a topic or the name of an effect.</param>
    /// <param name="body">At most 16 MB. Null sends none, as in a Kafka tombstone.</param>
    /// <param name="headers">A JSON object; see <see cref="InboxHeaders.ToJson"/>.</param>
    /// <param name="properties">The publisher gets these with the message.</param>
    /// <param name="schema">The inbox's schema. Null looks it up, which takes a round trip.</param>
    /// <param name="cancellation">Cancels the statement.</param>
    /// <exception cref="InvalidOperationException">No transaction is open.</exception>
    public static async Task<Guid> SendAsync(
        this NpgsqlTransaction transaction, string sender, string destination, byte[]? body,
        string? headers = null, InboxProperties? properties = null, string? schema = null,
        CancellationToken cancellation = default) =>
        await (transaction.Connection ?? throw NoTransaction())
            .SendAsync(sender, destination, body, headers, properties, schema, cancellation);

    /// <summary>The same on a connection that is in a transaction, such as a TransactionScope's.</summary>
    /// <exception cref="InvalidOperationException">No transaction is open.</exception>
    public static async Task<Guid> SendAsync(
        this NpgsqlConnection connection, string sender, string destination, byte[]? body,
        string? headers = null, InboxProperties? properties = null, string? schema = null,
        CancellationToken cancellation = default)
    {
        ArgumentException.ThrowIfNullOrEmpty(sender);
        ArgumentException.ThrowIfNullOrEmpty(destination);
        headers = OutgoingHeaders.Encode(destination, headers, properties, idempotencyKey: null);
        if (schema == null)
        {
            var found = await InboxSearch.FindAsync(connection, null, cancellation);
            schema = found.Schema
                ?? throw new InvalidOperationException($"'{sender}' cannot send: {found.Refusal}");
        }
        var (prefix, claimId) = (Sql.Prefix(schema), Guid.CreateVersion7());
        NpgsqlParameter[] Claim() => [Sql.Value(claimId), Sql.Text(sender)];

        // The savepoint only makes the server refuse the batch outside a transaction block.
        await using var batch = connection.CreateBatch()
            .Add("SAVEPOINT idem_send").Add("RELEASE idem_send")
            .Add(Claimant.Exchange)
            .Add($"SELECT {prefix}idem_claim($1, $2)::text", Claim())
            .Add($"SELECT {prefix}idem_send($3, $4, $5, $1, $2) AS sent",
                [.. Claim(), Sql.Text(destination), Sql.Bytes(body), Sql.Jsonb(headers)])
            .Add($"SELECT {prefix}idem_complete($1, $2)", Claim())
            .Add(Claimant.Exchange);
        try
        {
            await using var results = await batch.ExecuteReaderAsync(cancellation);
            while (results.GetName(0) != "sent")
                await results.NextResultAsync(cancellation);
            await results.ReadAsync(cancellation);
            var id = results.GetGuid(0);
            await results.DrainAsync(cancellation);
            return id;
        }
        catch (PostgresException error) when (
            error.SqlState == PostgresErrorCodes.NoActiveSqlTransaction)
        {
            throw NoTransaction();
        }
    }

    private static InvalidOperationException NoTransaction() => new(
        "SendAsync() needs an open transaction, so that the message commits with your changes. " +
        "Call BeginTransactionAsync() first.");
}
