using System.Transactions;
using Npgsql;

namespace IdemInbox;

// The transaction around a claim, for message ids and stream positions alike.
internal static class ClaimTransaction
{
    private const string EndedKey = "IdemInbox.TransactionEnded";

    public static async Task<Outcome> ClaimAsync(
        NpgsqlConnection connection, IClaim claim, CancellationToken cancellation)
    {
        var (call, parameters) = claim.ToCall(strict: false);
        return Sql.ToOutcome(await connection.RunClaimAsync($"SELECT {call}::text", parameters, claim.MaxWait, cancellation));
    }

    public static async Task<Outcome> ProcessAsync(
        NpgsqlDataSource database, IClaim claim, Func<NpgsqlConnection, Task> work, UnsentMessagePublisher? publish,
        CancellationToken cancellation)
    {
        using var trace = InboxTrace.Start(claim);
        await using var connection = await OpenAsync(database, cancellation);
        await using var transaction = await connection.BeginTransactionAsync(cancellation);
        var outcome = await ClaimAsync(connection, claim, cancellation);
        if (outcome == Outcome.Claimed)
        {
            await work(connection);
            await FinishAsync(connection, claim.Schema, commit: true, cancellation);
        }
        else
            await transaction.CommitAsync(cancellation);    // keeps the record of a mismatch
        trace.Record(outcome);
        if (publish != null && outcome is Outcome.Claimed or Outcome.Duplicate)
            await new ClaimOutbox(connection, claim).PublishAsync(publish, cancellation);
        return outcome;
    }

    public static async Task<Outcome> ProcessAtOnceAsync(
        NpgsqlDataSource database, IClaim claim, IEnumerable<NpgsqlBatchCommand> work, CancellationToken cancellation)
    {
        using var trace = InboxTrace.Start(claim);
        await using var connection = await OpenAsync(database, cancellation);
        await using var batch = connection.CreateBatch();
        batch.Timeout = connection.TimeoutAfter(claim.MaxWait);
        var (call, parameters) = claim.ToCall(strict: true);
        var strict = new NpgsqlBatchCommand($"SELECT {call}");
        strict.Parameters.AddRange(parameters);
        batch.BatchCommands.Add(strict);
        foreach (var command in work)
            batch.BatchCommands.Add(command);
        var refusal = await DrainAsync(ClaimErrors.MarkAsync(batch.ExecuteReaderAsync(cancellation)), "ID", cancellation);
        return trace.Record(refusal == null ? Outcome.Claimed : Sql.ToOutcome(refusal));
    }

    // idem_finish() fails in an aborted transaction, and returns 0 in one that holds no claim. The division
    // makes that an error too, so that the server skips a COMMIT sent in the same round trip.
    public static async Task FinishAsync(
        NpgsqlConnection connection, string? schema, bool commit, CancellationToken cancellation)
    {
        await using var batch = connection.CreateBatch();
        batch.BatchCommands.Add(new($"SELECT 1 / {Sql.Prefix(schema)}idem_finish()"));
        if (commit)
            batch.BatchCommands.Add(new("COMMIT"));
        if (await DrainAsync(batch.ExecuteReaderAsync(cancellation), PostgresErrorCodes.DivisionByZero, cancellation) != null)
            throw Ended();
    }

    // Npgsql tracks the server's transaction status, so this detects a ROLLBACK without a round trip.
    public static void EnsureOpen(System.Data.IDbTransaction transaction)
    {
        try
        {
            _ = transaction.IsolationLevel;
        }
        catch (InvalidOperationException)
        {
            throw Ended();
        }
    }

    // For a bus, whose error policy tells a dead letter from a retry by the exception's type.
    public static Exception Refused(object id, Outcome outcome) => outcome == Outcome.Mismatch
        ? new InvalidDataException($"Message {id} was received before with different content.")
        : new InvalidOperationException($"Message {id} cannot be processed now: {outcome}.");

    public static InvalidOperationException Ended() =>
        new("The work has ended the claim's transaction. Throw an exception to roll back.") { Data = { [EndedKey] = true } };

    public static bool WasEnded(Exception? error) => error is InvalidOperationException && error.Data.Contains(EndedKey);

    // In an ambient transaction, Claimed would not mean committed, and a strict claim would abort other work.
    public static ValueTask<NpgsqlConnection> OpenAsync(NpgsqlDataSource database, CancellationToken cancellation)
    {
        if (Transaction.Current != null && new NpgsqlConnectionStringBuilder(database.ConnectionString).Enlist)
            throw new InvalidOperationException(
                "This method commits its own transaction and cannot run inside a TransactionScope. " +
                "To join the scope, call ClaimAsync() and FinishAsync() on an enlisted connection.");
        return database.OpenConnectionAsync(cancellation);
    }

    // Returns the first command's SQLSTATE if it has the expected prefix, or null on success. The same error
    // from a later command, such as a strict claim in the work, is thrown.
    private static async Task<string?> DrainAsync(Task<NpgsqlDataReader> batch, string expected, CancellationToken cancellation)
    {
        NpgsqlDataReader results;
        try
        {
            results = await batch;      // completes at the first row
        }
        catch (PostgresException error) when (error.SqlState.StartsWith(expected, StringComparison.Ordinal))
        {
            return error.SqlState;
        }
        await using (results)
            while (await results.NextResultAsync(cancellation))
            {
            }
        return null;
    }
}
