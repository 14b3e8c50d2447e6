using Npgsql;

namespace IdemInbox;

// Calls idem_finish() through a cursor that is declared with the claim and run before the commit.
// The server resolves the name and checks the privilege at DECLARE, so a handler's SET LOCAL ROLE
// or search_path does no harm, at a fraction of what Claimant's exchange would cost each message.
//
// Running it fails if the handler swallowed an error, ended the transaction (the cursor is gone) or
// released the claim (idem_finish() returns 0). The server then skips a COMMIT sent along with it.
internal static class FinishCursor
{
    // Also the name of a parameter that does not exist, so that both errors mention it.
    private const string Name = "idem_finish_claim";

    public static string Declare(string? schema) =>
        $"DECLARE {Name} NO SCROLL CURSOR FOR " +
        $"SELECT current_setting('{Name}') WHERE {Sql.Prefix(schema)}idem_finish() = 0";

    // If it leaves the commit to the caller, it returns the transaction's id.
    public static async Task<string?> RunAsync(
        NpgsqlConnection connection, bool commit, CancellationToken cancellation, bool prepare = false,
        bool isGuarded = false)
    {
        await using var batch = connection.CreateBatch();
        batch.Add($"MOVE {Name}");
        // A rollback to a savepoint may have closed the LentTransaction's guard already, so this names no cursor.
        if (isGuarded)
            batch.Add("CLOSE ALL");
        batch.Add(commit ? "COMMIT" : ClaimTransaction.IdQuery);
        try
        {
            if (prepare)
                await batch.PrepareAsync(cancellation);
            if (!commit)
                return (string?)await batch.ExecuteScalarAsync(cancellation);
            var timer = new CommitTimer(batch.Timeout, cancellation);
            await batch.ExecuteNonQueryAsync(cancellation);
            timer.Check();
            return null;
        }
        catch (PostgresException error) when (HasNoClaim(error))
        {
            throw ClaimTransaction.Ended();
        }
    }

    private static bool HasNoClaim(PostgresException error) =>
        error.SqlState is PostgresErrorCodes.InvalidCursorName or PostgresErrorCodes.UndefinedObject
        && error.MessageText.Contains(Name, StringComparison.Ordinal);
}
