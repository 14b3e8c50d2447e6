using Npgsql;

namespace IdemInbox;

/// <summary>
/// Processes each message once. Answer the broker according to the <see cref="Outcome"/>; after an
/// exception, have the message redelivered.
/// </summary>
public static partial class Inbox
{
    /// <summary>Claims a message in the connection's open transaction. Call FinishAsync before committing.</summary>
    public static Task<Outcome> ClaimAsync(
        this NpgsqlConnection connection, Claim claim, CancellationToken cancellation = default) =>
        ClaimTransaction.ClaimAsync(connection, claim, willFinish: false, cancellation);

    /// <summary>
    /// Completes the transaction's claims. Throws if the work swallowed a PostgreSQL error, after which
    /// COMMIT would roll back and still report success.
    /// </summary>
    public static Task FinishAsync(this NpgsqlConnection connection, CancellationToken cancellation = default) =>
        connection.FinishAsync(null, cancellation);

    /// <summary>Completes the transaction's claims, for an inbox that is not on the search path.</summary>
    public static Task FinishAsync(this NpgsqlConnection connection, string? schema, CancellationToken cancellation) =>
        connection.CallAsClaimantAsync($"{Sql.Prefix(schema)}idem_finish()", [], cancellation);

    /// <summary>Runs the work if the message is new, and commits it with the claim.</summary>
    /// <exception cref="InvalidOperationException">In a TransactionScope, or the work ended the transaction.</exception>
    public static Task<Outcome> ProcessAsync(
        this NpgsqlDataSource database, Claim claim,
        Func<NpgsqlConnection, Task> work, CancellationToken cancellation = default) =>
        ClaimTransaction.ProcessAsync(database, claim, work, publish: null, cancellation);

    /// <summary>
    /// Claims, runs the commands and commits in one round trip. A mismatch is not recorded in idem_attention.
    /// On the portable edition, a duplicate takes further round trips, to wait for any synchronous standby.
    /// </summary>
    /// <exception cref="InvalidOperationException">In a TransactionScope.</exception>
    public static Task<Outcome> ProcessAtOnceAsync(
        this NpgsqlDataSource database, Claim claim,
        IEnumerable<NpgsqlBatchCommand> work, CancellationToken cancellation = default) =>
        ClaimTransaction.ProcessAtOnceAsync(database, claim, work, cancellation);

    /// <summary>
    /// Lists a poison message in idem_attention, with an optional JSON payload. Later deliveries are duplicates.
    /// </summary>
    /// <returns>False if the message already has a record. Acknowledge it either way.</returns>
    public static async Task<bool> DeadLetterAsync(
        this NpgsqlDataSource database, Claim claim, string reason, string? payload = null,
        CancellationToken cancellation = default)
    {
        await using var connection = await ClaimTransaction.OpenAsync(database, cancellation);
        return await CommitTimer.AutocommitAsync(connection, $"SELECT {Sql.Prefix(claim.Schema)}idem_dead($1, $2, $3, $4)",
            [Sql.Id(claim.MessageId), Sql.Text(claim.Consumer), Reason(reason), Sql.Jsonb(payload)],
            cancellation) is true;
    }

    // An exception's message may quote the very bytes that PostgreSQL rejected.
    private static NpgsqlParameter Reason(string reason) =>
        Sql.Text(string.Concat(reason.EnumerateRunes()).Replace('\0', '\uFFFD'));
}
